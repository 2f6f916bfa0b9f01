package train_test

import (
	"math"
	"slices"
	"testing"

	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testjob"
	"mp/worker/train"
)

// computeShard computes shard 0 of an update, and returns its gradients and statistics. It checks
// that the state is unchanged.
func computeShard(t *testing.T, s job.Spec, p testjob.Packs, update int) []float32 {
	t.Helper()
	r := newReplica(t, s, p)
	r.State.Position.Step = update
	before := modelDigest(t, r)
	f, err := train.NewShardLoader(r.Stepper, []int{0})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b, err := f.Next(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer f.Release(b)
	if err := r.Stepper.ComputeShard(t.Context(), b, nil); err != nil {
		t.Fatal(err)
	}
	if after := modelDigest(t, r); after != before {
		t.Errorf("%s: weights or running statistics change while a shard is computed", s.Adversarial)
	}
	return slices.Clone(r.Stepper.Buffers.Vector(0).Host[:r.Stepper.Buffers.Layout.Grads+r.Stepper.Buffers.Layout.Stats])
}

// modelDigest returns the SHA-256 of the weights and running statistics.
func modelDigest(t *testing.T, r *train.Replica) string {
	t.Helper()
	s, err := r.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	return checkpoint.Digest(s.State.Model)
}

func TestZeroEpsEqualsNaturalTraining(t *testing.T) {
	p := testjob.Images(t)
	natural := testjob.Short(t, job.ModelSceneNet, 2)
	natural.ImageSize = "48"
	want, later := computeShard(t, natural, p, 0), computeShard(t, natural, p, 3)
	for _, strategy := range []string{job.AdversarialPGD, job.AdversarialFGSMRS, job.AdversarialNFGSM, job.AdversarialFree} {
		s := testjob.Adversarial(t, natural, strategy)
		s.AdvWarmup, s.AdvWatchImages = 1, 0 // The first update has eps 0.
		if got := computeShard(t, s, p, 0); !slices.Equal(got, want) {
			t.Errorf("%s: the vector of a shard differs from natural training's", strategy)
		}
		if got := computeShard(t, s, p, 3); slices.Equal(got, later) {
			t.Errorf("%s: with eps above 0 the vector equals natural training's", strategy)
		}
	}
}

func TestEpochsBeforeAdvStartAreNatural(t *testing.T) {
	p := testjob.Images(t)
	natural := testjob.Cheap(t)
	natural.Epochs = 2
	steps := newReplica(t, natural, p).Job.StepsPerEpoch()
	for _, strategy := range []string{job.AdversarialNFGSM, job.AdversarialTRADES} {
		s := testjob.Adversarial(t, natural, strategy)
		s.AdvStart, s.AdvWatchImages, s.AdvAWP = 1, 0, .01
		for update, want := range map[int]bool{steps - 1: true, steps: false} {
			if same := slices.Equal(computeShard(t, s, p, update), computeShard(t, natural, p, update)); same != want {
				t.Errorf("%s: update %d, of %d in an epoch, is natural: %t", strategy, update, steps, same)
			}
		}
	}
}

// The attack may run the model in either mode. The step's statistics come only from the training
// pass.
func TestAttackOptionsChangeGradientsButNotState(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Short(t, job.ModelSceneNet, 2)
	s.ImageSize = "48"
	s = testjob.Adversarial(t, s, job.AdversarialPGD)
	eval := computeShard(t, s, p, 1)
	s.AdvBatchNorm = job.NormTrain
	if slices.Equal(eval, computeShard(t, s, p, 1)) {
		t.Error("--adv-batch-norm train gives the same vector as eval")
	}
	s.AdvBatchNorm, s.AdvPrecision = job.NormEval, job.BF16
	if slices.Equal(eval, computeShard(t, s, p, 1)) {
		t.Error("--adv-precision bf16 gives the same vector as float32")
	}
	s.AdvPrecision, s.AdvAWP = job.AdvSame, .01
	moved := computeShard(t, s, p, 1)
	if slices.Equal(eval, moved) {
		t.Error("--adv-awp changes nothing")
	}
	s.AdvAWP = 1e-7
	near := computeShard(t, s, p, 1)
	var squaredDiff, squaredNorm float64
	for i := range eval {
		squaredDiff += math.Pow(float64(near[i]-eval[i]), 2)
		squaredNorm += math.Pow(float64(eval[i]), 2)
	}
	if squaredDiff > 1e-6*squaredNorm {
		t.Errorf("a relative weight perturbation of 1e-7 changes the gradient by %g of its norm", math.Sqrt(squaredDiff/squaredNorm))
	}
}

func TestAdvBatchNormUpdateChangesOnlyStatistics(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Short(t, job.ModelSceneNet, 2)
	s.ImageSize = "32"
	s = testjob.Adversarial(t, s, job.AdversarialFGSMRS)
	grads := newReplica(t, s, p).Stepper.Buffers.Layout.Grads
	for _, s.AdvAWP = range []float64{0, .01} {
		s.AdvBatchNorm = job.NormTrain
		stay := computeShard(t, s, p, 1)
		s.AdvBatchNorm = job.NormUpdate
		move := computeShard(t, s, p, 1)
		if g, stats := slices.Equal(stay[:grads], move[:grads]), slices.Equal(stay[grads:], move[grads:]); !g || stats {
			t.Errorf("--adv-awp %g: same gradients %t, same statistics %t; want only the gradients", s.AdvAWP, g, stats)
		}
	}
}

func TestAWPStartsAtItsEpoch(t *testing.T) {
	p := testjob.Images(t)
	plain := testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialFGSMRS)
	plain.AdvWatchImages = 0
	steps, s := newReplica(t, plain, p).Job.StepsPerEpoch(), plain
	s.AdvAWP, s.AdvAWPStart = .01, 1
	for update, want := range map[int]bool{steps - 1: true, steps: false} {
		if same := slices.Equal(computeShard(t, s, p, update), computeShard(t, plain, p, update)); same != want {
			t.Errorf("update %d, of %d in an epoch, is without AWP: %t", update, steps, same)
		}
	}
}

func TestCleanImagesAreNotPerturbed(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialPGD)
	s.Shards, s.BatchSize, s.AdvClean, s.AdvWatchImages = 1, 45, .4, 0
	r := newReplica(t, s, p)
	f, err := train.NewShardLoader(r.Stepper, []int{0})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b, err := f.Next(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer f.Release(b)
	attacked := r.Stepper.AttackedRows(b)
	if clean := 45 - len(attacked); clean < 9 || clean > 27 {
		t.Errorf("%d of 45 images stay clean, want about 18", clean)
	}
	err = r.Env.Device.Do(t.Context(), func(s *ops.Scope) error {
		x := train.Images(s, b)
		before, after := ops.Values[float32](s, x), ops.Values[float32](s, r.Stepper.PerturbImages(t.Context(), s, b, x))
		if err := s.Err(); err != nil {
			return err
		}
		size := len(before) / 45
		for i := range 45 {
			same := slices.Equal(before[i*size:(i+1)*size], after[i*size:(i+1)*size])
			if clean := !slices.Contains(attacked, int64(i)); same != clean {
				t.Errorf("image %d: unchanged is %v, chosen to be clean %v", i, same, clean)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
