package mlflow

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"mp/run/stored"
)

// resultPrefix starts the keys of the results of attacks.
const resultPrefix = "attack/"

// worstCasePrefix starts the list of attacks in the key of a worst case.
const worstCasePrefix = "worst of "

// unsafeInKey matches what MLflow rejects in a key, and its separator.
var unsafeInKey = regexp.MustCompile(`[^A-Za-z0-9_. -]+`)

// resultNamer derives a result's key from the result alone, so that no other result ever takes it over.
type resultNamer struct {
	ownNormalization stored.Values // of the run, which is part of its model; nil if unknown
}

// newResultNamer reads the run's logs.
func newResultNamer(dir string) resultNamer {
	spec := stored.Read(stored.Source{Dir: dir}).Spec
	if spec.Mean == "" {
		return resultNamer{}
	}
	input := spec.Input()
	mean, _ := json.Marshal(input.Mean) // a job's numbers are finite
	std, _ := json.Marshal(input.Std)
	return resultNamer{ownNormalization: stored.Values{"mean": string(mean), "std": string(std)}}
}

// formatKey returns text such as "attack/linf 8_255 at 32 px/100 of val/best/pgd-20 3fa9c1d2/", which is equal for
// equal attacks on different runs. Its digest covers all settings. With a figure's name, it is within MLflow's 250 bytes.
func (n resultNamer) formatKey(w stored.WorstCase, attacks string) string {
	conditions := w.Conditions.Without(stored.EMAKey)
	hasOwnNormalization := conditions["mean"] == n.ownNormalization["mean"] && conditions["std"] == n.ownNormalization["std"]
	if hasOwnNormalization {
		conditions = conditions.Without("mean", "std")
	}

	weights := conditions[stored.WeightsKey]
	if precision := conditions["precision"]; precision != "" && precision != "fp32" {
		weights += " " + precision
	}
	if !hasOwnNormalization && n.ownNormalization != nil {
		weights += " renormalized"
	}
	if smoothing := conditions.Format(stored.SmoothingKey); smoothing != "" {
		weights += " smoothed " + smoothing
	}

	identity := []string{conditions.Key()}
	for _, a := range w.Attacks {
		if key := a.Conditions[stored.ThreatKey] + a.Key(); key != identity[len(identity)-1] { // seeds count once
			identity = append(identity, key)
		}
	}
	digest := sha256.Sum256([]byte(strings.Join(identity, "\n")))

	return fmt.Sprintf("%s%.60s/%.30s/%.60s/%.60s %.4x/", resultPrefix,
		cleanKeyPart(conditions[stored.ThreatKey]), cleanKeyPart(conditions[stored.ImagesKey]), cleanKeyPart(weights), cleanKeyPart(attacks), digest)
}

func cleanKeyPart(part string) string { return unsafeInKey.ReplaceAllString(part, "_") }

// keyParts are the parts of a result's key. Earlier versions wrote no digest, or another in a part of its own.
type keyParts struct{ threat, images, weights, attacks, digest string }

var keyPattern = regexp.MustCompile(`^` + resultPrefix + `([^/]*)/([^/]*)/([^/]*)/([^/]*?)( [0-9a-f]{8})?/(?:[0-9a-f]{8}/)?$`)

// parseKey returns the zero value for a key that mp has not written.
func parseKey(key string) keyParts {
	m := keyPattern.FindStringSubmatch(key)
	if m == nil {
		return keyParts{}
	}
	return keyParts{threat: m[1], images: m[2], weights: m[3], attacks: m[4], digest: m[5]}
}

// checkpoint returns checkpoint.WeightsBest or WeightsLast.
func (k keyParts) checkpoint() string {
	name, _, _ := strings.Cut(k.weights, " ")
	return name
}

// includes reports whether the result k depends on a single attack with the given ball, such as "linf 8/255".
func (k keyParts) includes(single keyParts, ball string) bool {
	names, isWorstCase := strings.CutPrefix(k.attacks, worstCasePrefix)
	if !isWorstCase {
		k.digest = cmp.Or(k.digest, single.digest)
		return k == single
	}
	isInUnion := strings.Contains(k.threat, " "+cleanKeyPart(ball)) // other threat models start with their ball
	hasThreat := k.threat == single.threat || isInUnion
	hasAttack := strings.Contains(" "+names+" ", " "+single.attacks+" ")
	return hasThreat && hasAttack && k.images == single.images && k.weights == single.weights
}

// nameAttack returns text such as "pgd-20", with the settings that change most what an attack measures.
func nameAttack(a stored.Attack) string {
	name := fmt.Sprintf("%s-%d", a.Algorithm(), a.Steps)
	if goal := a.Search["goal"]; goal != "" && goal != "untargeted" {
		name += " target " + goal
	}
	for _, setting := range []string{"restarts", "eot", "surrogate_sha256"} {
		if value := a.Search.Format(setting); value != "" && value != "1" {
			name += " " + setting + " " + value
		}
	}
	return name
}
