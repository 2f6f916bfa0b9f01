package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/checkpoint"
	"mp/internal/glob"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// ToldFolder holds, among a run's files at the coordinators, what each of them has recorded of it. A coordinator's own
// record lies at the top of its copy of the run's directory; they are put together when a run is fetched.
const ToldFolder = "told"

// archiveEvery is the time between two looks for jobs that have ended.
const archiveEvery = 2 * time.Second

// recordedFiles are what a recorder writes.
func recordedFiles() []string { return []string{checkpoint.MetricsFile, checkpoint.EventsFile} }

// archive brings what this node has recorded of jobs that have ended to all coordinators, until ctx ends, so that a run can
// be fetched from any.
func (h *Server) archive(ctx context.Context, leader *client.Client) error {
	tick := time.NewTicker(archiveEvery)
	defer tick.Stop()
	ended := map[string]bool{} // seen once: the recorder has had time for the last words
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		for _, id := range h.Runs.touched() {
			d, err := client.ShowJob(ctx, leader, id)
			switch {
			case errors.Is(err, client.ErrRefused): // it was removed
				h.Runs.forget(id)
				delete(ended, id)
			case err != nil || client.Active(d.Job.State):
			case !ended[id]:
				ended[id] = true
			case h.keepRecord(ctx, leader, d.Job) == nil:
				h.Runs.forget(id)
				delete(ended, id)
			}
		}
	}
}

// keepRecord brings this node's record of a job to all coordinators.
func (h *Server) keepRecord(ctx context.Context, leader *client.Client, j *mppb.Job) error {
	h.Sync()
	ctx = h.Coordinator.WithPass(ctx)
	dir := filepath.Join(h.Runs.runs, j.Directory)
	for _, name := range append(recordedFiles(), checkpoint.JobFile) {
		content, err := os.ReadFile(filepath.Join(dir, name)) // as it is now: the recorder may append
		if os.IsNotExist(err) {
			continue
		}
		if err != nil {
			return err
		}
		to := path.Join(ToldFolder, h.id, name)
		if name == checkpoint.JobFile {
			to = name
		}
		if err := upload(ctx, leader, &mppb.FileName{Job: j.Id, Path: to}, content); err != nil {
			return err
		}
	}
	return h.keepPictures(ctx, leader, j, dir)
}

// keptPictures bounds how many pictures of a run are brought away: the newest.
const keptPictures = 300

// keepPictures brings a run's pictures and its files for TensorBoard to all coordinators. They lie there as they do here: a
// picture is the same whoever drew it, and names of files say who wrote them.
func (h *Server) keepPictures(ctx context.Context, leader *client.Client, j *mppb.Job, dir string) error {
	pictures, err := glob.In(dir, checkpoint.PicturesFolder+"/*.png")
	if err != nil {
		return err
	}
	slices.Sort(pictures)
	curves, err := glob.In(dir, checkpoint.TensorBoardFolder+"/*/*")
	if err != nil {
		return err
	}
	for _, file := range append(pictures[max(0, len(pictures)-keptPictures):], curves...) {
		content, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		inside, err := filepath.Rel(dir, file)
		if err != nil {
			return err
		}
		if err := upload(ctx, leader, &mppb.FileName{Job: j.Id, Path: filepath.ToSlash(inside)}, content); err != nil {
			return err
		}
	}
	return nil
}

func upload(ctx context.Context, leader *client.Client, name *mppb.FileName, content []byte) error {
	f, err := os.CreateTemp("", "mp-record-")
	if err != nil {
		return fmt.Errorf("create a temporary file: %w", err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if _, err := f.Write(content); err != nil {
		return fmt.Errorf("write a temporary file: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, err = leader.Upload(ctx, name, f)
	return err
}

// Assemble puts what several coordinators have recorded of a run together, in a fetched directory: in the order in which it
// happened, each line once.
func Assemble(dir string) error {
	for _, name := range recordedFiles() {
		parts, err := glob.In(dir, ToldFolder+"/*/"+name)
		if err != nil {
			return err
		}
		if len(parts) == 0 {
			continue
		}
		var lines []string
		for _, p := range parts {
			text, err := os.ReadFile(p)
			if err != nil {
				return err
			}
			for line := range bytes.Lines(text) {
				lines = append(lines, strings.TrimRight(string(line), "\n"))
			}
		}
		slices.SortStableFunc(lines, func(a, b string) int { return cmp.Compare(lineTime(a).UnixNano(), lineTime(b).UnixNano()) })
		lines = slices.Compact(lines)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
			return err
		}
	}
	return os.RemoveAll(filepath.Join(dir, ToldFolder))
}

// lineTime is the time of an event's line.
func lineTime(line string) time.Time {
	var e struct{ Time time.Time }
	_ = json.Unmarshal([]byte(line), &e) // a line that is none comes first
	return e.Time
}
