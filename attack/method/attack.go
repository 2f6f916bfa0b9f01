package method

import (
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/model"
	"mp/ops"
)

// Victims are the frozen networks that an attack or its loss calls.
type Victims struct {
	Net, Teacher *model.Model // Teacher may be nil
	// Wrap returns one of them as a function of pixels in [0, 1] that runs in the given mode.
	Wrap func(*model.Model, model.Mode) attack.Victim
}

// NewAttackRunner prepares an attack or a loss for s's device. The caller must call Free, also if s has failed.
func NewAttackRunner(s *ops.Scope, m *Method, v Victims) *Runner {
	if m.UsesTeacher() && v.Teacher == nil {
		s.Fail(fmt.Errorf("%w: %s calls s.teacher: add --teacher RUN", m.errInvalid(), m.Name))
	}
	r := NewRunner(s, &State{method: m, classes: v.Net.Classes()}, Config{Net: Network{Model: v.Net}, Teacher: Network{Model: v.Teacher}})
	r.wrapVictim = v.Wrap
	return r
}

// Attack is the attack.Function of a Runner from NewAttackRunner.
func (r *Runner) Attack(s *ops.Scope, in attack.FunctionInput) (result, logits torch.Tensor) {
	current := &run{attack: in, in: Inputs{Views: []torch.Tensor{in.Clean}, Labels: in.Labels}}
	if r.method.Streams() > 0 {
		current.in.Keys = s.Keys(r.method.Keys(in.Keys))
	}
	if r.method.UsesTargetClass() && !ops.Defined(in.Targets) {
		s.Fail(fmt.Errorf("%w: %s reads s.target_class: add --targeted", r.method.errInvalid(), r.method.Name))
	}
	logits = r.start(s, current).Logits
	return current.output, logits
}

// queryVictim computes node i, a call of a frozen network in an attack.
func (r *run) queryVictim(s *ops.Scope, i int, x torch.Tensor, mode model.Mode) torch.Tensor {
	victim := r.wrapVictim(r.networkOf(i).Model, mode)
	if r.method.inputOp(i) == opImages {
		return r.attack.QueryClean(s, victim, i)
	}
	return r.attack.Query(s, victim, s.ChannelsLast(s.To(x, r.dtype)))
}

// finishAttack records the losses [N] of a loss, or the images [N C S S] of an attack.
func (r *run) finishAttack(s *ops.Scope, y torch.Tensor) {
	want := r.attack.Clean.Shape()
	if r.method.Kind == Loss {
		want = want[:1]
		y = s.Reshape(y, -1) // squeeze() gives a scalar for the last unfooled sample
	}
	if s.Err() == nil && !slices.Equal(y.Shape(), want) {
		s.Fail(fmt.Errorf("%w: %s returns the shape %v, want %v", r.method.errInvalid(), r.method.Name, y.Shape(), want))
	}
	y = s.To(y, r.dtype)
	if r.method.Kind == Attack {
		y = s.ChannelsLast(s.Call("detach", y))
	}
	r.output = r.scope.Share(y)
}
