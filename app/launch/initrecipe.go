package launch

import "mp/run/job"

// A run that starts from a fine-tuned one keeps fine-tuning. The learning rate of `best` would destroy the pretrained weights.

// listFinetuneDefaults returns the layers to try as the defaults of such a run, in order of preference, and nil for
// other runs. Some options conflict with the linear probe, and others, such as --momentum, with the whole recipe.
func (r resolver) listFinetuneDefaults(explicit job.Spec) []job.Layer {
	if explicit.Recipe != "" || explicit.Init == "" {
		return nil
	}
	parent := readResumedCheckpoint(explicit.Init)
	if parent == nil || parent.spec.Recipe != job.RecipeFinetune || r.keepsReleasedRecipe(parent.spec) {
		return nil
	}
	hasOtherModel := explicit.Model != "" && explicit.Model != parent.spec.Model
	if hasOtherModel && explicit.InitPartial { // most weights may be random
		return nil
	}

	newLayer := func(hasProbe bool) job.Layer {
		return func(s *job.Spec) error {
			s.Recipe = job.RecipeFinetune
			s.LinearProbe = s.LinearProbe && hasProbe
			return nil
		}
	}
	// The network of a parent without a probe may have no linear head.
	return []job.Layer{newLayer(parent.spec.LinearProbe), newLayer(false)}
}

// describeInitRecipe returns a note on the recipe of s if it starts from a fine-tuned run, or "".
func (r resolver) describeInitRecipe(explicit, s job.Spec) string {
	switch {
	case r.listFinetuneDefaults(explicit) == nil:
		return ""
	case s.Recipe != job.RecipeFinetune:
		return "note: --init was fine-tuned, but these options conflict with the recipe finetune: using " + s.Recipe
	}
	return "note: using the recipe finetune, as the run of --init did; --recipe selects another"
}
