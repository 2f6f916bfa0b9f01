package pack

import "mp/data/layout"

// previousPack is an earlier pack of the same dataset. Its records are reused if their source files
// are unchanged.
type previousPack struct {
	pack         *Pack
	indexByName  map[string]int32
	files        []fileStamp  // nil without a manifest
	confusable   map[int]bool // see findConfusable
	createdAt    int64        // without stamps, files modified after this time count as changed
	hasNoSources bool         // see areAllDeleted
}

// newPreviousPack indexes p for reuse. It returns nil if the records of p are incompatible with
// header h.
func newPreviousPack(p *Pack, h *packHeader, images layout.List) *previousPack {
	sameFormat := p.h.imageSize == h.imageSize && p.h.encoding == h.encoding && p.h.conversion == h.conversion
	otherDecoder := p.manifest.createdAt != 0 && p.manifest.decoder != decoderVersion
	if !sameFormat || otherDecoder {
		return nil
	}
	o := &previousPack{pack: p, indexByName: make(map[string]int32, p.Len()), files: p.readFileStamps(), createdAt: p.CreatedAt().UnixNano()}
	o.confusable = p.findConfusable()
	o.hasNoSources = areAllDeleted(images)
	for i := range p.Len() {
		o.indexByName[p.Name(i)] = int32(i)
	}
	return o
}

// canReuse reports whether the record of an image is still valid. f is the current stamp of its
// file, with sum 0 if the file has not been read yet; on success it is completed from the manifest.
// o may be nil.
func (o *previousPack) canReuse(name string, status fileStatus, f *fileStamp) bool {
	if o == nil {
		return false
	}
	i, ok := o.indexByName[name]
	if !ok {
		return false
	}

	switch {
	case status.isDeleted && !o.hasNoSources:
		return false
	case status.size < 0: // the record is the only accessible copy
		if o.files != nil {
			*f = o.files[i]
		}
	case o.files == nil:
		ok = f.sum == 0 && status.modTime <= o.createdAt
	case f.sum == 0:
		ok = status.matches(o.files[i], o.createdAt) && !o.confusable[int(i)]
	default:
		ok = o.files[i].sum == f.sum
	}

	if !ok || o.pack.Check([]int32{i}) != nil { // a damaged record is rebuilt
		return false
	}
	if o.files != nil {
		f.sum = o.files[i].sum
	}
	return true
}

func (o *previousPack) record(name string) []byte {
	return o.pack.storedBytes(int(o.indexByName[name]))
}
