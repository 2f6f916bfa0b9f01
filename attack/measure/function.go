package measure

import (
	"mp/attack"
	"mp/attack/method"
	"mp/model"
	"mp/ops"
)

// FunctionKind returns what Config.Function is for the named attack.
func FunctionKind(name string) method.Kind {
	if name == attack.Custom {
		return method.Attack
	}
	return method.Loss
}

// compileFunction prepares Config.Function, if there is one, and checks it with a dry run. release frees it.
func (r *batchRun) compileFunction(s *ops.Scope) error {
	o := r.config
	if o.Function == "" {
		return nil
	}
	m, err := FunctionKind(o.Attack).Read(o.Function)
	if err != nil {
		return err
	}
	r.function = method.NewAttackRunner(s, m, method.Victims{Net: r.attacked(), Teacher: r.Teacher, Wrap: r.wrapForFunction})
	images := o.Images()
	r.function.DryRun(s, int64(images.Channels), int64(images.Size), int64(images.Size))
	return s.Err()
}

// wrapForFunction implements method.Victims.Wrap.
func (r *batchRun) wrapForFunction(m *model.Model, mode model.Mode) attack.Victim {
	net := r.net(m, mode, r.config, r.workspace.CountPass)
	if r.config.Smoothing != nil && m != r.Teacher {
		return softSmoothed{*r.config.Smoothing, net}
	}
	return net
}

// newAttack returns the attack that the configuration specifies, with these options.
func (r *batchRun) newAttack(options attack.Options) (attack.Attack, error) {
	switch o := r.config; {
	case o.Universal != nil:
		return o.Universal, nil
	case o.IsClean():
		return attack.Identity{Goal: options.Goal}, nil
	}
	a, err := attack.New(r.config.Attack, options)
	if err != nil || r.function == nil {
		return a, err
	}
	return attack.WithFunction(a, r.function.Attack)
}
