package container

import (
	"bytes"
	"os"
)

// keptImages stores the copies that Keep asks for, in memory and then in an unlinked temporary file. It
// evicts nothing: a repeated pass would otherwise lose each image before its next use.
type keptImages struct {
	used   spoolLimits
	file   *os.File // may be nil
	isFull bool
}

// keptImage is the copy of one image.
type keptImage struct {
	memory      []byte
	start, size int64 // in the file, if memory is nil
}

// Keep announces images that will be needed again. Each is copied when it or its stream is next read, while there is room.
func (d *Dataset) Keep(names []string) {
	for _, name := range names {
		p, i, err := d.locate(name)
		if err != nil {
			continue // Append reports it.
		}

		d.spools.mu.Lock()
		if p.kept == nil {
			p.kept = map[int]*keptImage{}
		}
		if p.kept[i] == nil {
			p.kept[i] = nil
		}
		d.spools.mu.Unlock()
	}
}

// keepIfWanted copies image i of p, if Keep has asked for it. Without a copy, it is read from its container again.
func (c *spoolCache) keepIfWanted(p *partition, i int, image []byte) {
	k := &c.kept
	if earlier, isWanted := p.kept[i]; !isWanted || earlier != nil || k.isFull || len(image) == 0 {
		return
	}

	size := int64(len(image))
	limits := c.limitsOfKept()
	if k.used.memory+size <= limits.memory {
		p.kept[i] = &keptImage{memory: bytes.Clone(image)}
		k.used.memory += size
		return
	}

	k.isFull = k.used.disk+size > limits.disk || c.writeKept(image) != nil
	if !k.isFull {
		p.kept[i] = &keptImage{start: k.used.disk, size: size}
		k.used.disk += size
	}
}

func (c *spoolCache) writeKept(image []byte) (err error) {
	if c.kept.file == nil {
		if c.kept.file, err = c.createFile(); err != nil {
			return err
		}
	}
	_, err = c.kept.file.WriteAt(image, c.kept.used.disk)
	return err
}

func (k *keptImages) appendImage(b []byte, m *keptImage) ([]byte, error) {
	if m.memory != nil {
		return append(b, m.memory...), nil
	}
	return appendAt(b, k.file, m.start, m.size)
}

// readImage is p.read, with the copies of Keep.
func (c *spoolCache) readImage(b []byte, p *partition, i int) ([]byte, error) {
	if p.streams != nil { // readStreams has them
		return p.read(b, i)
	}

	c.mu.Lock()
	kept, isWanted := p.kept[i]
	c.mu.Unlock()
	if kept != nil {
		return c.kept.appendImage(b, kept)
	}

	extended, err := p.read(b, i)
	if err == nil && isWanted {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.keepIfWanted(p, i, extended[len(b):])
	}
	return extended, err
}
