package metrics

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/rundir"
)

func sampleImageEvent(update int, png string) Event {
	return Event{Kind: KindSampleImage, SampleImage: &SampleImage{Tag: TagSaliency, Caption: "c", Epoch: 1,
		Update: update, File: SampleImagePath(update, TagSaliency), PNG: []byte(png)}}
}

func TestSampleImagesAreWrittenToFiles(t *testing.T) {
	dir := t.TempDir()
	files, err := NewJSONL(dir)
	if err != nil {
		t.Fatal(err)
	}
	p := NewSampleImageWriter(dir, files)
	first := sampleImageEvent(390, "a picture")
	p.Emit(first)
	p.Emit(Event{Kind: KindMessage, Message: &Message{Text: "passes by"}})
	p.Emit(sampleImageEvent(390, "drawn again after a resume"))
	if err := errors.Join(p.Err(), p.Close()); err != nil {
		t.Fatal(err)
	}
	if string(first.SampleImage.PNG) != "a picture" {
		t.Error("Emit modified the caller's event")
	}
	if got, want := first.SampleImage.File, "pictures/00000390-image-image-atten.png"; got != want {
		t.Errorf("file is %s, want %s", got, want)
	}
	got, err := os.ReadFile(filepath.Join(dir, first.SampleImage.File))
	if err != nil || string(got) != "drawn again after a resume" {
		t.Errorf("the picture is %q, %v; want the newest", got, err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, rundir.SampleImagesFolder, "*")); len(left) != 1 {
		t.Errorf("the folder has %q, want the picture alone", left)
	}
	text, err := os.ReadFile(filepath.Join(dir, rundir.EventsFile))
	if err != nil || bytes.Contains(text, []byte(`"png"`)) {
		t.Errorf("events are %s, %v; want no bytes of pictures", text, err)
	}
	events, err := Read(bytes.NewReader(text))
	if err != nil || len(events) != 2 {
		t.Fatalf("got %+v, %v; want 2 events", events, err)
	}
	if events[0].SampleImage == nil || events[0].SampleImage.File != first.SampleImage.File || events[1].Message == nil {
		t.Errorf("got %+v, want the image once and the message", events)
	}
}

func TestSampleImageWriteErrors(t *testing.T) {
	for _, file := range []string{"../x.png", "/etc/x.png", "pictures/../x.png", "x.png", "", "pictures"} {
		next := &recorder{}
		p := NewSampleImageWriter(t.TempDir(), next)
		e := sampleImageEvent(1, "x")
		e.SampleImage.File = file
		p.Emit(e)
		p.Emit(Event{Kind: KindMessage, Message: &Message{}})
		if err := p.Err(); err == nil || !strings.Contains(err.Error(), "is not a path inside") || len(next.events) > 0 {
			t.Errorf("%q: got %v and %d events forwarded, want an error and none", file, err, len(next.events))
		}
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, rundir.SampleImagesFolder), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	p := NewSampleImageWriter(dir, &recorder{})
	p.Emit(sampleImageEvent(1, "x"))
	if p.Err() == nil {
		t.Error("got no error for a file at the directory's path")
	}
}
