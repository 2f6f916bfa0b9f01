package hub

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"mp/internal/plain"
	"mp/model"
	"mp/run/checkpoint"
)

// keptWarning starts the warning of a conversion that addStructure could not replace.
const keptWarning = "an earlier release converted this model, so mp infers its head and Grad-CAM's layer from names"

// addStructure replaces an earlier release's conversion at path, which records no model.Structure. If that fails,
// as it may without Python, the file stays in use with a warning, which also prevents further attempts.
func (c Client) addStructure(ctx context.Context, s source, path, sourceHash string) error {
	warnings, _ := os.ReadFile(path + warningsSuffix) // most models have none
	if strings.Contains(string(warnings), keptWarning) {
		return nil
	}
	old, err := checkpoint.Open(path)
	if err != nil {
		return err
	}
	defer old.Close()
	if g, err := model.ReadGraph(old.Meta.Network); err != nil || g.HasStructure() {
		return err
	}
	if unix.Access(filepath.Dir(path), unix.W_OK) != nil {
		c.Note("warning: " + keptWarning + ": set XDG_CACHE_HOME to a writable folder to convert it again")
		return nil
	}
	state, err := c.convert(ctx, &s)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil && checkpoint.Digest(state.Model) == old.Digest():
		return s.writeConversion(ctx, state, path, sourceHash)
	case err == nil:
		err = errors.New("it has other tensors than those that earlier runs started from")
	}
	reason, _, _ := strings.Cut(err.Error(), "\n")
	warning := fmt.Sprintf("%s. To replace it, delete %s. A new conversion was not used: %s", keptWarning, filepath.Dir(path), reason)
	return writeFile(path+warningsSuffix, string(warnings)+plain.Escape(warning)+"\n")
}

// adoptUncheckedConversion reports whether a conversion without a checksum file, as earlier versions wrote it, is readable.
// If so it writes that file, because converting again might need Python.
func adoptUncheckedConversion(ctx context.Context, path, sourceHash string) bool {
	state, err := checkpoint.Open(path)
	if err != nil {
		return false
	}
	state.Close()
	_ = writeFile(path+checksumSuffix, checksumFileText(ctx, path, sourceHash)) // best effort: the cache may be read-only
	return true
}

// formatImagesKey formats m as the releases without an orientation did. That keeps the path of a converted folder, by
// which runs are recognized. The key has the orientation as part of config.json.
func formatImagesKey(m checkpoint.Images) string {
	return fmt.Sprintf("{%v %s %d %d %v %v %s %s %s %s {%s %s %s}}", m.Classes, m.Output, m.Size, m.Channels, m.Mean, m.Std,
		m.Scale, m.Interpolation, m.Precision, m.Preprocessor, m.Fit, m.Background, m.PixelRange)
}
