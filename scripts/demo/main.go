// Demo is `make demo`: it trains a network normally and adversarially, kills a worker, and attacks both results.
// It runs in the root of a clone in which ./mp is built, and prints each command before it runs it.
//
//	demo [-data DATASET] [-epochs N] [-out DIR]
//
// Start reading at walkthrough.go.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"mp/internal/exitcode"
	"mp/internal/perm"
	"mp/internal/plain"
	"mp/internal/process"
	"mp/internal/shell"
)

type options struct {
	data   string // the user's dataset; empty: MNIST
	epochs int    // 0: as many as fit the time
	out    string // gets a folder for each demo
}

func main() {
	var o options
	flag.StringVar(&o.data, "data", "", "dataset to take the images from; default: MNIST")
	epochs := flag.String("epochs", "0", "number of epochs; 0: as many as fit the time")
	flag.StringVar(&o.out, "out", "build/demo", "parent of the demo's folder")
	flag.Parse()
	count, err := strconv.ParseUint(*epochs, 10, 16)
	if err != nil {
		fmt.Fprintf(os.Stderr, "demo: EPOCHS must be a number such as 5, not %q\n", *epochs)
		os.Exit(exitcode.BadInput)
	}
	o.epochs = int(count)

	// With SIGPIPE handled, `make demo | head` also stops in order.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	err = run(ctx, o)
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	stop()

	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", plain.EscapeLines(err.Error()))
		os.Exit(1)
	}
}

// run prepares the images in a new folder, and runs the commands there.
func run(ctx context.Context, o options) error {
	screen := newScreen(os.Stdout)
	defer screen.clearProgress()

	source := expandHome(o.data)
	if source == "" {
		source = filepath.Join(o.out, "mnist")
		screen.printComment("The images are 5,000 digits of MNIST (LeCun, Cortes and Burges).")
		if err := fetchDigits(ctx, source); err != nil {
			return err
		}
	}

	dir, err := createFolder(o.out)
	if err != nil {
		return err
	}
	images, err := writeSample(ctx, sampleConfig{source: source, dir: filepath.Join(dir, "images"), screen: screen})
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	if o.data != "" {
		screen.printComment(fmt.Sprintf("The demo takes %s from %s.", images, source))
	}

	clone, err := os.Getwd()
	if err != nil {
		return err
	}
	s := &session{screen: screen, dir: dir, env: process.ChildEnv(os.Environ())}
	defer s.stopAll()
	screen.printCommand("export PATH=$PWD:$PATH; cd " + shell.QuotePath(dir))
	s.env = append(s.env, "PATH="+clone+":"+os.Getenv("PATH"))
	return (&walkthrough{session: s, images: images, epochs: o.epochs}).runSteps(ctx)
}

// expandHome expands a leading tilde, which some shells leave in DATA=~/photos.
func expandHome(path string) string {
	rest, hasTilde := strings.CutPrefix(path, "~/")
	home, err := os.UserHomeDir()
	if !hasTilde || err != nil {
		return path
	}
	return filepath.Join(home, rest)
}

// createFolder creates a folder in parent that no other demo uses.
func createFolder(parent string) (string, error) {
	if err := os.MkdirAll(parent, perm.Dir); err != nil {
		return "", err
	}
	for at := time.Now(); ; at = at.Add(time.Second) {
		dir := filepath.Join(parent, at.Format("20060102-150405"))
		if err := os.Mkdir(dir, perm.Dir); !errors.Is(err, os.ErrExist) {
			return dir, err
		}
	}
}
