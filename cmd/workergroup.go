package cmd

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"mp/cmd/cli"
	"mp/deploy"
	"mp/job"
	"mp/localcluster"
)

// groupGrace is how long a worker of a group may take to exit. The last worker of a job needs up to 45 s to save it.
const groupGrace = 55 * time.Second

// runWorkerGroup is `mp worker --all-gpus`: it supervises one worker process per visible GPU. NCCL needs them in one container, where they
// see each other's GPUs and share loopback and /dev/shm.
func runWorkerGroup(ctx context.Context, e *cli.Env, o workerOptions) error {
	if o.cpu || o.gpu >= 0 {
		return fmt.Errorf("%w: --all-gpus cannot be combined with --cpu or --gpu; select GPUs with CUDA_VISIBLE_DEVICES", job.ErrConfig)
	}
	driver, err := cli.AskDriver()
	if err != nil {
		return fmt.Errorf("--all-gpus: %w; use --cpu instead, or run `mp doctor`", err)
	}
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	log := e.Logger(slog.LevelInfo)
	var group []*localcluster.Supervisor
	for gpu := range driver.GPUs {
		flags, err := o.flagsFor(gpu)
		if err != nil {
			return err
		}
		group = append(group, &localcluster.Supervisor{
			Config: localcluster.ProcessConfig{Name: fmt.Sprint("worker on GPU ", gpu), Program: program, Args: slices.Concat(os.Args[1:], flags), Env: os.Environ()},
			Say:    func(text string, _ []string) { log.Warn(text) }, Grace: groupGrace,
		})
	}
	failures, drained := make([]error, len(group)), make([]error, len(group))
	var running sync.WaitGroup
	for i, s := range group {
		running.Go(func() {
			switch last, lost, err := s.Run(ctx); {
			case err != nil:
				failures[i] = err
			case last.Code == localcluster.ExitBadInput:
				failures[i] = fmt.Errorf("%w: the %s could not run; see its error above", job.ErrConfig, last.Name)
			case lost:
				failures[i] = fmt.Errorf("the %s crashed repeatedly: %s", last.Name, last.Cause)
			case last.Code != localcluster.ExitDone:
				drained[i] = localcluster.ErrDrained
			}
		})
	}
	running.Wait()
	return cmp.Or(append(failures, drained...)...)
}

// flagsFor returns the flags that give the worker on one GPU its own name, scratch folder and ports. They override earlier ones.
func (o workerOptions) flagsFor(gpu int) ([]string, error) {
	number := strconv.Itoa(gpu)
	flags := []string{"--all-gpus=false", "--gpu=" + number}
	if o.name != "" {
		flags = append(flags, "--name="+o.name+"-gpu"+number)
	}
	if o.scratch != "" {
		flags = append(flags, "--scratch="+filepath.Join(o.scratch, "gpu"+number))
	}
	for _, f := range [][2]string{{"--listen", o.listen}, {"--advertise", o.advertise}, {"--monitor", o.monitor}} {
		if f[1] == "" {
			continue
		}
		host, text, _ := net.SplitHostPort(f[1])
		port, err := strconv.Atoi(text)
		if err != nil {
			return nil, fmt.Errorf("%w: %s %q: want HOST:PORT with a numeric port", job.ErrConfig, f[0], f[1])
		}
		if port != 0 {
			flags = append(flags, f[0]+"="+net.JoinHostPort(host, strconv.Itoa(port+gpu*deploy.PortStep)))
		}
	}
	return flags, nil
}
