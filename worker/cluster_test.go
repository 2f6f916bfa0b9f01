package worker

import (
	"errors"
	"strings"
	"testing"
	"time"

	"mp/ops"
	"mp/protocol/mppb"
	"mp/test/testjob"
)

// newScriptedWorker returns a cluster worker whose coordinator runs the given sessions.
func newScriptedWorker(t *testing.T, sessions ...func(*fakeStream) error) *Worker {
	t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(device.Close)
	p := testjob.Images(t)
	c := DefaultConfig()
	c.Coordinators, c.Listen, c.Machine, c.Scratch = []string{serveFakeCoordinator(t, sessions...)}, "127.0.0.1:0", "m", t.TempDir()
	c.Device, c.Data.Train, c.Data.Val = device, p[0], p[1]
	n, err := New(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	return n
}

func TestDrainReturnsErrDrained(t *testing.T) {
	welcome := func(o *fakeStream) error {
		if err := o.welcome(5); err != nil {
			return err
		}
		_, err := o.awaitStatus(func(*mppb.Status) bool { return true })
		return err
	}
	leave := func(o *fakeStream) error {
		if _, err := o.awaitStatus(func(s *mppb.Status) bool { return s.GetLeaving() }); err != nil {
			return err
		}
		return o.refuse(mppb.Refusal_DRAINED, "you may go")
	}
	for _, c := range []struct {
		name     string
		sessions func(now, drained chan struct{}) []func(*fakeStream) error // closing now triggers Drain; drained is closed after it
		timeout  time.Duration
		want     string
	}{
		{"before admission", func(now, _ chan struct{}) []func(*fakeStream) error {
			close(now)
			return nil
		}, time.Minute, "before joining a cluster"},
		{"released", func(now, _ chan struct{}) []func(*fakeStream) error {
			return []func(*fakeStream) error{func(o *fakeStream) error {
				err := welcome(o)
				close(now)
				return errors.Join(err, leave(o))
			}}
		}, time.Minute, "you may go"},
		{"during a leader change", func(now, drained chan struct{}) []func(*fakeStream) error {
			return []func(*fakeStream) error{welcome, func(o *fakeStream) error {
				close(now)
				<-drained
				return errors.Join(o.welcome(5), leave(o))
			}}
		}, time.Minute, "you may go"},
		{"the job is saved first", func(now, drained chan struct{}) []func(*fakeStream) error {
			return []func(*fakeStream) error{func(o *fakeStream) error {
				err := errors.Join(welcome(o), o.sendView(&mppb.View{Job: "j", Number: 7, Save: true}))
				if err == nil {
					_, err = o.awaitStatus(func(s *mppb.Status) bool { return s.GetView() == 7 })
				}
				close(now)
				<-drained
				time.Sleep(time.Second) // ten times the drain timeout
				return errors.Join(err, leave(o))
			}}
		}, 100 * time.Millisecond, "you may go"},
		{"never released", func(now, _ chan struct{}) []func(*fakeStream) error {
			return []func(*fakeStream) error{func(o *fakeStream) error {
				err := welcome(o)
				close(now)
				<-o.Context().Done()
				return err
			}}
		}, 100 * time.Millisecond, "no coordinator released this worker"},
	} {
		t.Run(c.name, func(t *testing.T) {
			now, drained := make(chan struct{}), make(chan struct{})
			n := newScriptedWorker(t, c.sessions(now, drained)...)
			n.drainTimeout = c.timeout
			ended := make(chan error, 1)
			go func() {
				_, err := n.Run(t.Context())
				ended <- err
			}()
			<-now
			n.Drain()
			n.Drain()
			close(drained)
			if err := awaitResult(t, ended); !errors.Is(err, ErrDrained) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want ErrDrained and %q", err, c.want)
			}
		})
	}
}

// ErrDrained, which is exit code 85, guarantees that a checkpoint or another worker has the state.
func TestLeavingWithUnsavedUpdatesIsAnError(t *testing.T) {
	for name, c := range map[string]struct {
		saved   uint64
		release *mppb.Refusal
		want    error
	}{
		"released after a stall":        {2, &mppb.Refusal{Kind: mppb.Refusal_DRAINED, Unsaved: true}, errUnsaved},
		"released after the checkpoint": {2, &mppb.Refusal{Kind: mppb.Refusal_DRAINED}, ErrDrained},
		"never released":                {2, nil, errUnsaved},
		"never released, but saved":     {3, nil, ErrDrained},
	} {
		t.Run(name, func(t *testing.T) {
			assigned := make(chan struct{})
			n := newScriptedWorker(t, func(o *fakeStream) error {
				err := errors.Join(o.welcome(5), o.sendView(&mppb.View{Job: "j", Number: 7, CheckpointUpdate: c.saved}))
				if err == nil {
					_, err = o.awaitStatus(func(s *mppb.Status) bool { return s.GetView() == 7 })
				}
				close(assigned)
				if _, err := o.awaitStatus(func(s *mppb.Status) bool { return s.GetLeaving() }); err == nil && c.release != nil {
					return o.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Refusal{Refusal: c.release}})
				}
				<-o.Context().Done()
				return err
			})
			if c.release == nil {
				n.drainTimeout = 100 * time.Millisecond
			}
			ended := make(chan error, 1)
			go func() {
				_, err := n.Run(t.Context())
				ended <- err
			}()
			<-assigned
			n.session.updateStatus(func(s *mppb.Status) { s.Job, s.Update, s.CaughtUp = "j", 3, true })
			n.Drain()
			if err := awaitResult(t, ended); !errors.Is(err, c.want) || errors.Is(err, ErrDrained) != (c.want == ErrDrained) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}
