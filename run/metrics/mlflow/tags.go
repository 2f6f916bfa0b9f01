package mlflow

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// sendTags updates the name and the tags that a resume or a renamed directory has changed.
func (e *Exporter) sendTags(ctx context.Context) error {
	x := e.export
	var tags []keyValue
	if !x.isBehind() {
		tags = x.listChangedOptions()
	}
	if x.hasUID { // otherwise only its first name finds it
		tags = append(tags, e.server.listIdentityTags()...)
	}

	name := filepath.Base(e.server.Dir)
	if renamed := x.options["name"]; renamed != "" && renamed != x.params["name"] { // by --name, which keeps the directory
		name = renamed
	}
	isRenamed := removeQuotes(name) != cmp.Or(x.tags[titleTag], x.tags[nameTag])
	if isRenamed && !x.isBehind() {
		if err := e.server.post(ctx, "runs/update", map[string]any{"run_id": x.runID, "run_name": name}, &struct{}{}); err != nil {
			return err
		}
		tags = append(tags, keyValue{titleTag, removeQuotes(name)})
	}

	tags = slices.DeleteFunc(tags, func(t keyValue) bool { return x.tags[t.Key] == t.Value })
	for part := range slices.Chunk(tags, maxTags) {
		if err := e.server.post(ctx, "runs/log-batch", map[string]any{"run_id": x.runID, "tags": part}, &struct{}{}); err != nil {
			return err
		}
		maps.Copy(x.tags, indexByKey(part))
	}
	return nil
}

// listChangedOptions returns a tag for each option of the last resume that differs from its parameter, or once did.
func (x *export) listChangedOptions() (tags []keyValue) {
	if len(x.options) == 0 { // the logs lack the job
		return nil
	}
	names := maps.Clone(x.params)
	maps.Copy(names, x.options)
	for tag := range x.tags {
		if name, ok := strings.CutPrefix(tag, optionTagPrefix); ok {
			names[name] = ""
		}
	}

	for _, name := range slices.Sorted(maps.Keys(names)) {
		if x.options[name] != x.params[name] || x.tags[optionTagPrefix+name] != "" {
			tags = append(tags, keyValue{optionTagPrefix + name, cmp.Or(x.options[name], "none")})
		}
	}
	return tags
}

func indexByKey(pairs []keyValue) map[string]string {
	values := map[string]string{}
	for _, p := range pairs {
		values[p.Key] = p.Value
	}
	return values
}
