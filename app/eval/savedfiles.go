package eval

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"mp/data/layout"
	"mp/run/job"
)

// This file reads back the PNG files of `mp attack --save`.

const (
	pngHeaderSize = 33 // the signature and the IHDR chunk
	// inputChunk is the type and data of a PNG chunk. A second resize and crop would weaken a perturbation.
	inputChunk = "tEXtmp\x00network input"
)

// MarkAsInput returns a PNG file with a mark that it is resized and cropped already.
func MarkAsInput(file []byte) []byte {
	chunk := binary.BigEndian.AppendUint32(nil, uint32(len(inputChunk)-len("tEXt")))
	chunk = append(chunk, inputChunk...)
	chunk = binary.BigEndian.AppendUint32(chunk, crc32.ChecksumIEEE([]byte(inputChunk)))
	return slices.Insert(file, pngHeaderSize, chunk...)
}

// hasMarkedInputs reports whether the first image is a file of MarkAsInput.
func (s *Session) hasMarkedInputs() bool {
	if len(s.Images) == 0 || s.Images[0].pack != nil {
		return false
	}
	file, _ := s.Images[0].Source.Read() // Batches reports an unreadable image
	return len(file) > pngHeaderSize+4 && bytes.HasPrefix(file[pngHeaderSize+4:], []byte(inputChunk))
}

// ClassifyFiles returns the class that the first network predicts for each image file.
func (s *Session) ClassifyFiles(ctx context.Context, paths []string, batch int) (classes []int, err error) {
	first := *s
	first.Networks = s.Networks[:1]
	first.OriginalSize = 0
	first.isExact = nil
	e, err := first.LoadEnsemble(ctx, Inference{Batch: batch, Precision: job.FP32})
	if err != nil {
		return nil, err
	}
	defer e.Close()

	for chunk := range slices.Chunk(paths, batch) {
		images := make([]Image, len(chunk))
		for i, path := range chunk {
			images[i] = Image{ID: int32(len(classes) + i), Source: layout.Source{Path: path}}
		}
		b, unreadable, err := first.Read(ctx, images)
		if err := errors.Join(append(unreadable, err)...); err != nil {
			return nil, err
		}

		logits, err := e.Logits(ctx, b)
		if err != nil {
			return nil, err
		}
		for i := range images {
			top, _ := TopK(Row(logits[0], len(images), i), 1)
			classes = append(classes, top[0])
		}
	}
	return classes, nil
}
