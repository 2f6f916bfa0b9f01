package testcluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/attack"
	"mp/attack/measure"
	"mp/attack/remote"
	"mp/data/input"
	"mp/job"
	"mp/model/network"
	"mp/model/network/networktest"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// attacker runs attack jobs of four parts.
type attacker struct {
	k       *Cluster
	cluster remote.Cluster
}

func newAttacker(t *testing.T, k *Cluster) attacker {
	return attacker{k, remote.Cluster{
		Client: k.Client(), Version: "test", Networks: []network.Network{networktest.Untrained(t, 4, 3)}, Precision: job.FP32, Threads: 1, Wait: patience, Logger: k.logger("client"),
	}}
}

// run calls between, if it is not nil, with the job's ID before it takes each result.
func (a attacker) run(between func(part int, id string) error) (found []measure.Found, id string, err error) {
	options, _ := attack.Defaults("bim")
	options.Steps, options.Leave = 2, false
	ctx, cancel := context.WithTimeout(a.k.t.Context(), patience)
	defer cancel()
	val := a.k.Val()
	err = a.cluster.Run(ctx, remote.Task{
		Spec: []byte(`{"name":"attack","batch-size":1}`), Parts: 4, Came: func(int) {},
		Part: func(i int) (measure.Part, error) {
			return measure.Part{
				Order: measure.Order{Attack: "bim", Options: options, Inputs: []input.Spec{input.Default(val.Side())}},
				Batch: measure.Batch{IDs: []int32{int32(i)}, Labels: []int64{int64(val.Label(i))}, Pixels: val.Record(i)},
			}, nil
		},
		Take: func(i int, f measure.Found) error {
			f.Seconds = 0
			found = append(found, f)
			a.k.ask(func(ctx context.Context, c mppb.ClusterClient) error {
				reply, err := c.Jobs(ctx, &mppb.JobsRequest{})
				for _, j := range reply.GetJobs() {
					if j.Kind == "attack" {
						id = j.Id
					}
				}
				return err
			})
			if between == nil {
				return nil
			}
			return between(i, id)
		},
	})
	return found, id, err
}

// An attack alternates with training where the job needs every worker, and otherwise borrows one. No bit of either changes.
func TestAttacksDuringTrainingChangeNoBit(t *testing.T) {
	t.Parallel()
	s, want := alone(t, job.ModelSimpleNet)
	for name, c := range map[string]struct{ minimum, attacking, training int }{"alternating": {2, 2, 2}, "borrowing": {1, 1, 1}} {
		t.Run(name, func(t *testing.T) {
			k := New(t, Config{MinWorkers: c.minimum})
			k.pair()
			a := newAttacker(t, k)
			idle, _, err := a.run(nil)
			if err != nil {
				t.Fatal(err)
			}
			over := k.Slowly(1)
			training := k.Submit(s)
			k.Until(training, "some updates", func(d *mppb.JobDetail) bool { return d.Job.Update >= 1 })
			got, id, err := a.run(func(part int, id string) error {
				if part == 0 {
					d := k.Until(training, "its share of the workers", func(d *mppb.JobDetail) bool { return int(d.Job.Workers) == c.training || !goesOn(d) })
					if n := len(k.Show(id).Workers); n != c.attacking && goesOn(k.Show(training)) {
						t.Errorf("the attack has %d workers, want %d:\n%s", n, c.attacking, k.Story(id))
					}
					over()
					k.Until(training, "an update during the attack", func(now *mppb.JobDetail) bool { return now.Job.Update > d.Job.Update || !goesOn(now) })
				}
				return nil
			})
			if err != nil || !reflect.DeepEqual(got, idle) {
				t.Errorf("during training the attack has other results; %v", err)
			}
			if j := k.Show(id).Job; j.State != mppb.Job_DONE || j.Update != 4 || j.Updates != 4 || j.Workers != 0 {
				t.Errorf("the attack ends as %v", j)
			}
			SameBits(t, "with an attack", k.Finish(training), want)
		})
	}
}

func TestAnAttackJobThroughFaults(t *testing.T) {
	t.Parallel()
	k := New(t, Config{Coordinators: 3})
	one, two := k.pair()
	a := newAttacker(t, k)
	want, _, err := a.run(nil)
	if err != nil {
		t.Fatal(err)
	}
	got, id, err := a.run(func(part int, id string) error {
		if part == 0 {
			one.Kill()
			k.KillCoordinator(k.Leader())
			k.Leader()
		}
		return nil
	})
	if err != nil || !reflect.DeepEqual(got, want) || k.Show(id).Job.State != mppb.Job_DONE {
		t.Errorf("after the loss of a worker and the leader: %v, or other results:\n%s", err, k.Story(id))
	}
	if _, id, err = a.run(func(int, string) error { return errors.New("disk full") }); err == nil || k.Show(id).Job.State != mppb.Job_FAILED || k.Show(id).Job.Reason != "disk full" {
		t.Errorf("a client's error: %v, and the job is %v", err, k.Show(id).Job)
	}
	two.Kill() // the job cannot finish
	k.Workers(0)
	ended := make(chan error)
	go func() { _, _, err := a.run(nil); ended <- err }()
	k.Eventually("a fourth job", func() bool {
		return k.Client().Do(t.Context(), func(ctx context.Context, conn grpc.ClientConnInterface) error {
			_, err := mppb.NewClusterClient(conn).Steer(ctx, &mppb.SteerRequest{Id: "job-4", Verb: mppb.SteerRequest_CANCEL})
			return err
		}) == nil
	})
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "job-4 is cancelled") {
		t.Errorf("a cancelled attack returns %v", err)
	}
}

func TestOnlyItsClientAndWorkersUseAnAttacksFiles(t *testing.T) {
	t.Parallel()
	k := New(t, Config{Secure: true})
	k.Start("1")
	_, _, err := newAttacker(t, k).run(func(part int, id string) error {
		if part > 0 {
			return nil
		}
		for _, role := range []trust.Role{trust.Viewer, trust.Worker, trust.Client} {
			c, err := client.NewClient(client.ClientConfig{Addresses: []string{k.Addresses()}, Dial: client.Dialer(k.identity(role, "other"), trust.Coordinator)})
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Download(t.Context(), &mppb.FileName{Job: id, Path: mppb.AttackFile{}.Path()}, filepath.Join(t.TempDir(), "networks"))
			if (status.Code(err) == codes.PermissionDenied) != (role != trust.Client) {
				t.Errorf("a %s downloads the networks: %v", role, err)
			}
			forged := &mppb.FileState{Job: id, Path: mppb.AttackFile{Part: 4, Result: true}.Path(), Sha256: fmt.Sprintf("%x", sha256.Sum256(nil))}
			if _, err = c.UploadKnown(t.Context(), forged, strings.NewReader("")); status.Code(err) != codes.PermissionDenied {
				t.Errorf("a %s uploads a result: %v", role, err)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
