package runfiles

import (
	"encoding/json"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

// ValidateInputs returns a job's input files, which the client uploads after submitting it, and
// evicts unused packs to make room for them. It rejects a job whose --init, --resume or --teacher names any
// other file, except for Config.LocalPaths, so that a client cannot make workers read arbitrary
// local paths.
func (svc *Service) ValidateInputs(req *mppb.SubmitRequest) ([]membership.FileState, error) {
	var inputs []membership.FileState
	for _, f := range req.Files {
		isMisnamedPack := files.IsDataset(f.Path) && f.Path != files.DatasetPath(f.Sha256)
		switch {
		case files.CheckPath(f.Path) != nil || !files.IsInput(f.Path) || isMisnamedPack:
			return nil, status.Errorf(codes.InvalidArgument,
				"invalid job input file %q: the path must be clean and start with inputs/, or be datasets/SHA256.pack", f.Path)
		case len(f.Sha256) != 64 || f.Size > files.MaxFileBytes:
			return nil, status.Errorf(codes.InvalidArgument,
				"invalid input file %s (%d bytes, SHA-256 %q): it needs a valid SHA-256 and at most %d bytes",
				f.Path, f.Size, f.Sha256, int64(files.MaxFileBytes))
		}
		inputs = append(inputs, membership.FileState{Path: f.Path, Size: f.Size, SHA256: f.Sha256})
	}
	var names struct {
		Init    string `json:"init"`
		Resume  string `json:"resume"`
		Teacher string `json:"teacher"`
	}
	if err := json.Unmarshal(req.Spec, &names); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "read the job specification: %v", err)
	}
	for option, path := range map[string]string{"init": names.Init, "resume": names.Resume, "teacher": names.Teacher} {
		uploaded := slices.ContainsFunc(inputs, func(f membership.FileState) bool { return f.Path == path })
		if path != "" && !uploaded && !slices.Contains(svc.cfg.LocalPaths, path) {
			return nil, status.Errorf(codes.InvalidArgument,
				"--%s %s was not uploaded with the job, so workers cannot read it", option, path)
		}
	}
	return inputs, svc.packs.makeRoom(inputs...)
}
