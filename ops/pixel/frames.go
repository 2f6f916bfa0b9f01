package pixel

import (
	"bytes"
	"encoding/binary"
)

// HasSeveralFrames reports whether a file is a multi-page TIFF, or an animated GIF, PNG or WebP, of which
// Decode reads only the first image. It decodes no pixels.
func HasSeveralFrames(file []byte) bool {
	switch {
	case isTIFF(file):
		return hasSecondTIFFPage(file)
	case isPNG(file):
		return hasSecondPNGFrame(file)
	case isWebP(file):
		frames := 0
		forEachWebPChunk(file[12:], func(name string, _ []byte) bool {
			if name == "ANMF" {
				frames++
			}
			return frames > 1
		})
		return frames > 1
	}
	return bytes.HasPrefix(file, []byte("GIF8")) && hasSecondGIFFrame(file)
}

// hasSecondTIFFPage skips the directories of thumbnails, pyramid levels and transparency masks.
func hasSecondTIFFPage(file []byte) bool {
	const (
		reducedOrMask  = 1 | 4
		maxDirectories = 64 // they may form a cycle
	)
	t := openTIFF(file)
	for range maxDirectories {
		if t.next == 0 {
			break
		}
		t = t.openDirectory(t.next)
		kind := t.tagInts(tiffSubfileType)
		if t.tagInts(tiffWidth) != nil && (kind == nil || kind[0]&reducedOrMask == 0) {
			return true
		}
	}
	return false
}

// hasSecondPNGFrame counts the default image, which need not be part of the animation, as a frame.
func hasSecondPNGFrame(file []byte) bool {
	for rest := file[8:]; len(rest) >= 12; {
		if string(rest[4:8]) == "fdAT" {
			return true
		}
		rest = rest[min(int64(binary.BigEndian.Uint32(rest))+12, int64(len(rest))):]
	}
	return false
}

func hasSecondGIFFrame(file []byte) bool {
	if len(file) < gifScreenDescriptorEnd {
		return false
	}
	hasFrame := false
	for pos := gifScreenDescriptorEnd + gifColorTableSize(file[10]); pos+10 < len(file); {
		switch {
		case file[pos] == gifExtensionIntroducer:
			pos = skipGIFBlocks(file, pos+2)
		case file[pos] == gifImageSeparator && !hasFrame:
			hasFrame = true
			pos = skipGIFBlocks(file, pos+10+gifColorTableSize(file[pos+9])+1) // descriptor, colours and LZW code size
		default:
			return file[pos] == gifImageSeparator
		}
	}
	return false
}
