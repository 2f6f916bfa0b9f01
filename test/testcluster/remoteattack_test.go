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
	"mp/model/network"
	"mp/model/network/networktest"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
)

// attacker runs attack jobs of four parts.
type attacker struct {
	k       *Cluster
	cluster remote.Cluster
}

func newAttacker(t *testing.T, k *Cluster) attacker {
	return attacker{k, remote.Cluster{
		Client: k.Client(), Networks: []network.Network{networktest.Untrained(t, 4, 3)},
		Precision: job.FP32, Threads: 1, Wait: waitTimeout, Logger: k.logger("client"),
	}}
}

// run runs one attack job. It calls onResult, if not nil, for each part's result.
func (a attacker) run(onResult func(part int, id string) error) (found []measure.Result, id string, err error) {
	options, _ := attack.Defaults("bim")
	options.Steps, options.EarlyStop = 2, false
	ctx, cancel := context.WithTimeout(a.k.t.Context(), waitTimeout)
	defer cancel()
	val := a.k.Val()
	err = a.cluster.Run(ctx, remote.Task{
		Spec: []byte(`{"name":"attack","batch-size":1}`), Parts: 4, OnReceived: func(int) {},
		Part: func(i int) (measure.Part, error) {
			return measure.Part{
				Config: measure.Config{Attack: "bim", Options: options, Inputs: []input.Spec{input.Default(val.ImageSize())}},
				Batch:  measure.Batch{IDs: []int32{int32(i)}, Labels: []int64{int64(val.Label(i))}, Pixels: val.Record(i)},
			}, nil
		},
		OnResult: func(i int, f measure.Result) error {
			f.Seconds = 0
			found = append(found, f)
			a.k.callLeader(func(ctx context.Context, c mppb.ClusterClient) error {
				reply, err := c.Jobs(ctx, &mppb.JobsRequest{})
				for _, j := range reply.GetJobs() {
					if j.Kind == "attack" {
						id = j.Id
					}
				}
				return err
			})
			if onResult == nil {
				return nil
			}
			return onResult(i, id)
		},
	})
	return found, id, err
}

// An attack alternates with training if the job needs every worker, and otherwise borrows one. The
// results of both stay bit-identical.
func TestAttackDuringTrainingIsBitIdentical(t *testing.T) {
	t.Parallel()
	s, want := referenceRun(t, job.ModelSimpleNet)
	for name, c := range map[string]struct{ minimum, attacking, training int }{"alternating": {2, 2, 2}, "borrowing": {1, 1, 1}} {
		t.Run(name, func(t *testing.T) {
			k := New(t, Config{MinWorkers: c.minimum})
			k.startTwoWorkers()
			a := newAttacker(t, k)
			idle, _, err := a.run(nil)
			if err != nil {
				t.Fatal(err)
			}
			release := k.Throttle(1)
			training := k.Submit(s)
			k.WaitForJob(training, "some updates", func(d *mppb.JobDetail) bool { return d.Job.Update >= 1 })
			got, id, err := a.run(func(part int, id string) error {
				if part == 0 {
					d := k.WaitForJob(training, "its number of workers", func(d *mppb.JobDetail) bool {
						return int(d.Job.Workers) == c.training || !isRunning(d)
					})
					if n := len(k.Show(id).Workers); n != c.attacking && isRunning(k.Show(training)) {
						t.Errorf("the attack has %d workers, want %d:\n%s", n, c.attacking, k.EventLog(id))
					}
					release()
					k.WaitForJob(training, "an update during the attack", func(now *mppb.JobDetail) bool {
						return now.Job.Update > d.Job.Update || !isRunning(now)
					})
				}
				return nil
			})
			if err != nil || !reflect.DeepEqual(got, idle) {
				t.Errorf("the attack's results differ during training; error %v", err)
			}
			j := k.Show(id).Job
			allPartsDone := j.Update == 4 && j.Updates == 4
			if j.State != mppb.Job_DONE || !allPartsDone || j.Workers != 0 {
				t.Errorf("the attack job is %v, want it done with 4 parts and no workers", j)
			}
			CheckBitIdentical(t, "with an attack", k.Finish(training), want)
		})
	}
}

func TestAttackJobWithFaults(t *testing.T) {
	t.Parallel()
	k := New(t, Config{Coordinators: 3})
	one, two := k.startTwoWorkers()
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
		t.Errorf("after the loss of a worker and the leader: %v, or other results:\n%s", err, k.EventLog(id))
	}
	_, id, err = a.run(func(int, string) error { return errors.New("disk full") })
	if j := k.Show(id).Job; err == nil || j.State != mppb.Job_FAILED || j.Reason != "disk full" {
		t.Errorf("after a client error: got %v and job %v, want both to fail with it", err, j)
	}
	two.Kill() // the job cannot finish
	k.WaitForWorkers(0)
	ended := make(chan error)
	go func() { _, _, err := a.run(nil); ended <- err }()
	k.Eventually("there is a fourth job", func() bool {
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
	k.StartWorker("1")
	_, _, err := newAttacker(t, k).run(func(part int, id string) error {
		if part > 0 {
			return nil
		}
		for _, role := range []trust.Role{trust.Viewer, trust.Worker, trust.Client} {
			dial := client.Dialer(k.identity(role, "other"), trust.Coordinator)
			c, err := client.NewClient(client.ClientConfig{Addresses: []string{k.Addresses()}, Dial: dial})
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Download(t.Context(), &mppb.FileName{Job: id, Path: mppb.AttackFile{}.Path()}, filepath.Join(t.TempDir(), "networks"))
			if (status.Code(err) == codes.PermissionDenied) != (role != trust.Client) {
				t.Errorf("a %s downloads the networks: %v", role, err)
			}
			forged := &mppb.FileState{Job: id, Path: mppb.AttackFile{Part: 4, Result: true}.Path(), Sha256: fmt.Sprintf("%x", sha256.Sum256(nil))}
			if _, err = c.UploadWithChecksum(t.Context(), forged, strings.NewReader("")); status.Code(err) != codes.PermissionDenied {
				t.Errorf("a %s uploads a result: %v", role, err)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
