package s3

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/config"
	"golang.org/x/sys/unix"
)

// sharedFiles are the paths from which the SDK reads ~/.aws/config and ~/.aws/credentials. Its parser silently skips a line that it does
// not recognize, so a typo or a byte order mark could select another identity or endpoint.
type sharedFiles struct {
	config, credentials string
	copies              []*os.File // in memory, without the byte order mark
}

// openSharedFiles rejects malformed files, unless the environment has credentials. The paths are valid until close.
func openSharedFiles(env config.EnvConfig) (*sharedFiles, error) {
	f := &sharedFiles{
		config:      cmp.Or(env.SharedConfigFile, config.DefaultSharedConfigFilename()),
		credentials: cmp.Or(env.SharedCredentialsFile, config.DefaultSharedCredentialsFilename()),
	}
	usesProfile := !env.Credentials.HasKeys() && env.WebIdentityTokenFilePath == ""
	for _, path := range []*string{&f.config, &f.credentials} {
		text, err := os.ReadFile(*path)
		if err != nil {
			continue // both are optional
		}
		text, hasBOM := bytes.CutPrefix(text, []byte("\ufeff"))
		if line := findMalformedLine(string(text)); line > 0 && usesProfile {
			err = fmt.Errorf("line %d of %s is not KEY = VALUE", line, *path) // not quoted: it may be a secret
		} else if hasBOM {
			*path, err = f.copyToMemory(text)
		}
		if err != nil {
			f.close()
			return nil, err
		}
	}
	return f, nil
}

// copyToMemory returns a path with this content, and keeps secrets off the disk.
func (f *sharedFiles) copyToMemory(text []byte) (path string, err error) {
	fd, err := unix.MemfdCreate("aws", unix.MFD_CLOEXEC)
	if err != nil {
		return "", fmt.Errorf("remove the byte order mark: %w", err)
	}
	file := os.NewFile(uintptr(fd), fmt.Sprint("/proc/self/fd/", fd))
	f.copies = append(f.copies, file)
	_, err = file.Write(text)
	return file.Name(), err
}

func (f *sharedFiles) close() {
	for _, file := range f.copies {
		file.Close()
	}
}

// findMalformedLine returns the number of the first line that is not a section, setting, continuation or comment, or 0.
func findMalformedLine(text string) int {
	for i, line := range strings.Split(text, "\n") {
		isBlank := strings.TrimSpace(line) == ""
		if isBlank || strings.ContainsAny(line[:1], " \t#;") {
			continue
		}
		isSection := line[0] == '[' && strings.Contains(line, "]")
		if !isSection && !strings.ContainsAny(line, "=:") {
			return i + 1
		}
	}
	return 0
}
