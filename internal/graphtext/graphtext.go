// Package graphtext converts the JSON of a network or a training method to and from the form that a job stores: zlib
// in base64. One text has several such forms, because the compressor changes between versions of Go.
package graphtext

import (
	"bytes"
	"compress/zlib"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"strings"
)

// MaxBytes limits the JSON.
const MaxBytes = 64 << 20

// Pack returns the stored form of text.
func Pack(text string) string {
	var compressed bytes.Buffer
	w, _ := zlib.NewWriterLevel(&compressed, zlib.BestCompression) // the level is valid
	io.WriteString(w, text)                                        // a buffer does not fail
	w.Close()
	return base64.StdEncoding.EncodeToString(compressed.Bytes())
}

// Unpack reverses Pack.
func Unpack(packed string) ([]byte, error) {
	r, err := zlib.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(packed)))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, MaxBytes+1))
	if err == nil && len(text) > MaxBytes {
		err = fmt.Errorf("more than %d bytes", MaxBytes)
	}
	return text, err
}

// Hash returns the SHA-256 of the JSON, or of packed itself if that cannot be unpacked.
func Hash(packed string) string {
	text, err := Unpack(packed)
	if err != nil {
		text = []byte(packed)
	}
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// Equal reports whether two stored forms hold the same JSON.
func Equal(a, b string) bool { return a == b || Hash(a) == Hash(b) }
