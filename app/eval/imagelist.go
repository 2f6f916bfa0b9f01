package eval

import (
	"errors"
	"fmt"
	"strings"

	"mp/internal/bounded"
	"mp/internal/textfile"
)

const maxImageListBytes = 256 << 20

// selectListed keeps the images that a file lists, in its order.
func (s *Session) selectListed(file string) error {
	content, err := bounded.ReadFile(file, maxImageListBytes)
	if err != nil {
		return Invalid("--image-list: %v", err)
	}
	if s.Images, err = s.newImageFinder().findListed(content); err != nil {
		return Invalid("--image-list %s: %v; it must list images of split %s, one file name or path per line", file, err, s.Split)
	}
	s.imageList = file
	return nil
}

// findListed returns the image of each line of content. It skips empty lines and comments.
func (f imageFinder) findListed(content []byte) (images []Image, err error) {
	text, err := textfile.Decode(content)
	if err != nil {
		return nil, err
	}

	number := 0
	lineOf := map[int]int{}
	for line := range strings.Lines(strings.ReplaceAll(text, `\`, "/")) {
		number++
		name := strings.Trim(textfile.Trim(strings.TrimSpace(line)), `"`)
		i, err := f.find(name)
		isComment := strings.HasPrefix(name, "#") && (err != nil || strings.Contains(name, "/"))
		switch {
		case name == "" || isComment:
			continue
		case err != nil:
			return nil, fmt.Errorf("line %d: %.300s", number, err.Error())
		case lineOf[i] != 0:
			return nil, fmt.Errorf("lines %d and %d both name %s", lineOf[i], number, f.images[i].Name)
		}
		images = append(images, f.images[i])
		lineOf[i] = number
	}

	if images == nil {
		return nil, errors.New("it has no names")
	}
	return images, nil
}
