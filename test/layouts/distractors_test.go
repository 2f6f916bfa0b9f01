package layouts

import (
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
)

// distractingColumns returns columns that do not name the row's image, but may equal the names of other images.
func (d *dataset) distractingColumns(file column, rows []*sample) (columns []column) {
	if !d.chance("distracting columns", 35) {
		return nil
	}
	stem := func(s *sample) string { return strings.TrimSuffix(path.Base(s.path), d.ext) }
	other := func(s *sample) *sample { return d.samples[(slices.Index(d.samples, s)+7)%len(d.samples)] }
	add := func(title string, value func(*sample) any) {
		isTaken := title == file.title || slices.ContainsFunc(columns, func(c column) bool { return c.title == title })
		if title != "" && !isTaken {
			columns = append(columns, column{title, value})
		}
	}

	add(d.pick("row number", 65, "", "id", "id", "ID", "row", "index", "no", "sample_id"), func(s *sample) any { return 1 + slices.Index(rows, s) })
	isBareID := slices.Contains(d.made, decision{"IDs without zeros", "yes"}) && slices.Contains([]string{"id", "image_id", "Image Index"}, file.title)
	if !isBareID { // nothing would distinguish it from a row number
		add(d.pick("other file's name", 45, "", "id", "key", "image_id", "name", "ref"), func(s *sample) any { return stem(other(s)) })
	}
	add(d.pick("annotator", 40, "", "annotator", "user_id"), func(s *sample) any { return 1 + s.id%3 })
	add(d.pick("duration", 40, "", "lead_time", "seconds"), func(s *sample) any { return other(s).id })
	add(d.pick("time", 40, "", "created_at", "timestamp"), func(s *sample) any { return fmt.Sprintf("2024-03-09T21:%02d:%02dZ", s.id/60, s.id%60) })
	add(d.pick("source URL", 25, "", "url", "source"), func(s *sample) any {
		return fmt.Sprintf("https://example.org/photos/%d%s", other(s).id, d.ext)
	})
	return columns
}

// chooseForeignPaths sometimes returns how another machine or a server refers to an image, and otherwise nil.
func (d *dataset) chooseForeignPaths() func(*sample) string {
	style := d.pick("foreign paths", 30, "", "home", "home", "Windows", "bucket", "URL", "signed URL", "local files", "upload")
	if style == "" {
		return nil
	}
	return func(s *sample) string { return formatForeignPath(style, s) }
}

func formatForeignPath(style string, s *sample) string {
	name := path.Base(s.path)
	escaped := (&url.URL{Path: name}).EscapedPath()
	switch style {
	case "Windows":
		return `C:\Users\me\My Pictures\` + name
	case "bucket":
		return "s3://bucket/raw/" + name
	case "URL":
		return "https://example.org/media/" + escaped
	case "signed URL":
		return fmt.Sprintf("https://example.org/media/%s?Expires=%d&Signature=a%%2Fb", escaped, s.id)
	case "local files":
		return "/data/local-files/?d=" + escaped
	case "upload":
		return fmt.Sprintf("/data/upload/3/%08x-%s", 0xa0000000+7919*s.id, strings.ReplaceAll(name, " ", "_"))
	}
	return "/home/me/pictures/" + name
}
