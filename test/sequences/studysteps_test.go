package sequences

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/internal/process"
	"mp/run/checkpoint"
	"mp/run/result"
)

// studyMethods select their best weights alike, so that only the change of method discards the earlier best.
var studyMethods = []string{
	"--adversarial=nfgsm",
	"--adversarial=trades --adv-steps=1 --adv-step-size=2/255",
}

func (s *study) train() error {
	flags := "--name=study --epochs=3 --batch-size=8 --shards=1 --threads=1 --device=cpu --pictures=false --adv-eps=2/255 --adv-watch-images=0 --best-metric=top1 "
	args := append(strings.Fields(flags+studyMethods[0]), s.path("images"), "--model="+s.path(modelFile), fmt.Sprint("--seed=", s.r.IntN(100)))
	return s.finishTraining(args...)
}

func (s *study) readHeader(weights string) checkpoint.Header {
	header, _ := checkpoint.ReadHeader(os.DirFS(s.studied.dir), weights) // a running job may replace it
	return header
}

// resumeFlags continues the run for some more epochs.
func (s *study) resumeFlags(epochs int) []string {
	return []string{"--resume=" + s.studied.dir, fmt.Sprint("--epochs=", s.readHeader(checkpoint.WeightsLast).Meta.Epoch+epochs)}
}

func (s *study) extend() error {
	return s.finishTraining(append(s.resumeFlags(1), pick(s.r, "--lr=0.001", "--lr=0.02", "--weight-decay=0.01"))...)
}

// changeMethod also removes the learning rate, so that no new epoch is likely to beat the earlier best.
func (s *study) changeMethod() error {
	s.method = (s.method + 1) % len(studyMethods)
	// An epoch that was interrupted before its validation is not complete, but the earlier method has trained it.
	s.studied.methodEpoch = s.readHeader(checkpoint.WeightsLast).Meta.Step / s.epochSteps
	return s.finishTraining(slices.Concat(s.resumeFlags(2), strings.Fields(studyMethods[s.method]), []string{"--lr=1e-9"})...)
}

func (s *study) localTrainArgs(args ...string) []string {
	return s.trainArgs(append(args, "--runs="+s.path("runs"), "--mlflow="+s.tracker.URL)...)
}

func (s *study) finishTraining(args ...string) error {
	s.studied.state = "done"
	if s.isOnCluster {
		if err := s.submit(args...); err != nil {
			return err
		}
		return s.awaitJobState("done")
	}

	var finished struct{ Directory string }
	err := s.run(s.localTrainArgs(args...)...).decode(&finished)
	s.studied.dir = finished.Directory
	return err
}

// submit starts a new run, even with --resume.
func (s *study) submit(args ...string) error {
	var submitted struct{ ID string }
	if err := s.run(s.clientArgs(slices.Concat([]string{"submit"}, args)...)...).decode(&submitted); err != nil {
		return err
	}
	jobs, err := s.listJobs()
	s.studied.job = submitted.ID
	s.studied.dir = s.path("fetched", jobs[submitted.ID].Directory)
	s.studied.attacks = nil
	return err
}

func (s *study) awaitJobState(state string) error {
	return s.poll(s.studied.job+" to be "+state, func() (bool, error) {
		jobs, err := s.listJobs()
		if j := jobs[s.studied.job]; j.State == "failed" {
			return false, errors.New(j.Reason)
		}
		return jobs[s.studied.job].State == state, err
	})
}

// interrupt resumes the run for far too many epochs, and stops it after at least one.
func (s *study) interrupt() error {
	args := append(s.resumeFlags(5000), "--lr=0.01", "--checkpoint-interval=1ms")
	epoch := s.readHeader(checkpoint.WeightsLast).Meta.Epoch
	awaitEpoch := func() error {
		return s.poll("another epoch", func() (bool, error) {
			last, _ := checkpoint.ReadHeader(os.DirFS(s.path("runs", s.runName())), checkpoint.WeightsLast) // it is being replaced
			return last.Meta.Epoch > epoch+1, nil
		})
	}

	if s.isOnCluster {
		s.studied.state = "cancelled"
		if err := s.submit(args...); err != nil {
			return err
		}
		if err := errors.Join(awaitEpoch(), s.run(s.clientArgs("jobs", "cancel", s.studied.job)...).expectSuccess()); err != nil {
			return err
		}
		return s.awaitJobState("cancelled")
	}

	s.studied.state = "stopped"
	p, err := s.startProcess(process.Config{Name: "train", Args: s.localTrainArgs(args...)}, nil)
	if err != nil {
		return err
	}
	if err := errors.Join(awaitEpoch(), s.stopProcess(p, false)); err != nil || p.Code != exitcode.Drained {
		return fmt.Errorf("the interrupted mp train exited with %d (%v): %s", p.Code, err, process.LastLines(p.Log, 10))
	}
	return nil
}

// attack also checks what the command prints and writes.
func (s *study) attack(kind attackKind, weights string) error {
	out := s.newOutput()
	args := []string{"attack", s.studied.dir, s.path("images"), "--attack=" + kind.name, "--weights=" + weights, "--threads=1", "--out=" + out}
	if !s.isOnCluster {
		args = append(args, "--device=cpu")
	}
	printed := s.run(slices.Concat(args, strings.Fields(kind.flags), []string{s.destinationFlag()})...)
	if err := printed.expectSuccess(); err != nil {
		return err
	}

	var listing result.Listing
	if err := runUnlogged("runs", "results", s.studied.dir, "--json").decode(&listing); err != nil {
		return err
	}
	if len(listing.Results) == 0 {
		return errors.New("the attack has stored no result")
	}
	a := &countedAttack{attackKind: kind, id: listing.Results[len(listing.Results)-1].ID, weights: weights, checkpoint: s.readHeader(weights).Name, edits: s.edits}
	if err := a.readOutcomes(filepath.Join(out, "images.csv")); err != nil {
		return err
	}
	isReplaced := func(earlier *countedAttack) bool { return earlier.isRepeatedBy(a) && !earlier.isWithdrawn }
	s.studied.attacks = append(slices.DeleteFunc(s.studied.attacks, isReplaced), a)

	want := countFigure(a)
	s.logf("# %s: %v", a.id, want)
	s.hasCorrectedImage = s.hasCorrectedImage || want.attacked > want.robust
	written, err := readAttackFile(filepath.Join(out, result.AttackFile))
	return errors.Join(err,
		compareFigures("mp attack", parseAttackSummary(printed.stdout), []figure{want}),
		compareFigures(result.AttackFile, written, []figure{want}))
}

// destinationFlag returns the flag with which a changed result reaches MLflow.
func (s *study) destinationFlag() string {
	if s.isOnCluster {
		return "--coordinator=" + s.address
	}
	return "--mlflow=" + s.tracker.URL
}

// editImages deletes, relabels or copies a validation image. The new names are unique, so no edit reverts another.
func (s *study) editImages() error {
	s.edits++
	classes := []string{"blue", "green", "red"}
	class := s.r.IntN(len(classes))
	images, err := glob.In(s.path("images", "val", classes[class]), "[0-9].png")
	if err != nil {
		return err
	}
	image := pick(s.r, images...)
	other := s.path("images", "val", classes[(class+1)%len(classes)], fmt.Sprintf("edit%d.png", s.edits))

	switch pick(s.r, "rm", "mv", "ln") {
	case "rm":
		s.logf("rm %s", image)
		return os.Remove(image)
	case "mv":
		s.logf("mv %s %s", image, other)
		return os.Rename(image, other)
	}
	s.logf("ln %s %s", image, other)
	return os.Link(image, other)
}

func (s *study) withdraw() error {
	if len(s.studied.attacks) == 0 {
		return nil
	}
	// The latest ones are the most likely to be current.
	a := pick(s.r, s.studied.attacks[max(len(s.studied.attacks)-2, 0):]...)
	a.isWithdrawn = true
	return s.run("runs", "withdraw", s.locate()[0], a.id, s.destinationFlag()).expectSuccess()
}
