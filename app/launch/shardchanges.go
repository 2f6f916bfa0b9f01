package launch

import (
	"cmp"

	"mp/internal/sharding"
)

// resolveShardChanges decides what becomes of the changes that --reshard-after has recorded in the job. A resumed run
// continues them, and a new one repeats them. They are dropped if the user asks for other shards or batches than the
// run or the job file has.
func (b *builder) resolveShardChanges() {
	s := &b.Spec
	flags := b.Request.Flags.Set
	overridesChanges := func() bool { return s.ShardChanges != "" && b.overridesSplit() }
	switch p := b.previous; {
	case p != nil && (s.Shards != p.spec.Shards || !p.spec.SameBatches(*s)):
		s.ShardChanges = ""
	case p != nil:
		s.ShardChanges = p.latestShardChanges()
		if isRepetition := p.spec.ShardChanges != "" && p.spec.ReshardAfter == ""; isRepetition && !flags["reshard-after"] {
			s.ReshardAfter = "" // --resume auto has applied the repeated run's job file again
		}
	case flags["reshard-after"] || overridesChanges():
		if len(s.RecordedShardChanges()) > 0 {
			b.addNote("the job file's shard-changes do not apply with --reshard-after, or with another --shards or --batch-size")
		}
		s.ShardChanges = ""
	case s.ShardChanges != "":
		s.ReshardAfter = ""
		b.addNote("repeating the job file's shard-changes to reproduce its run; --reshard-after adapts to these workers instead")
	}

	// A run without a change must be repeated without one too.
	if s.MayReshard() && !b.isDryRun() {
		s.ShardChanges = cmp.Or(s.ShardChanges, sharding.NoChanges)
	}
}

// overridesSplit reports whether flags change the shards or the batch size of the job files.
func (b *builder) overridesSplit() bool {
	file, _ := Request{JobFiles: b.Request.JobFiles, ParsedFiles: b.Request.ParsedFiles}.ReadExplicit() // resolving the job has reported any error
	flags := b.Request.Flags.Set
	changesShards := flags["shards"] && b.Spec.Shards != file.Shards
	changesBatch := flags["batch-size"] && b.Spec.BatchSize != file.BatchSize
	return changesShards || changesBatch
}

// latestShardChanges returns the changes of the job file or, if a crash left that behind, of the newest checkpoint.
func (p *previousRun) latestShardChanges() string {
	if !p.spec.MayReshard() || p.checkpoint != nil {
		return p.spec.ShardChanges
	}
	saved, err := readCheckpointJob(p.dir)
	if err == nil && len(saved.Changes(p.spec)) == 0 && saved.RecordedShardChanges().Extends(p.spec.RecordedShardChanges()) {
		return saved.ShardChanges
	}
	return p.spec.ShardChanges
}
