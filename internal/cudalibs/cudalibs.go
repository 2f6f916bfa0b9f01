// Package cudalibs compares the versions of the libraries that affect how a device rounds. It imports nothing of this module.
package cudalibs

import (
	"cmp"
	"fmt"
	"strings"
)

// Versions is embedded in the structs that describe a device. A version is empty in data from
// earlier releases, and those of CUDA's libraries are on a CPU.
type Versions struct {
	CuDNN  string `json:"cudnn,omitempty"` // such as "9.19.0"
	CuBLAS string `json:"cublas,omitempty"`

	Libtorch string `json:"libtorch,omitempty"` // such as "2.11.0"
}

// Matches reports whether v and o agree in the versions that are set in both.
func (v Versions) Matches(o Versions) bool { return v.WithDefaults(o) == o.WithDefaults(v) }

// WithDefaults returns v with its empty versions filled in from o.
func (v Versions) WithDefaults(o Versions) Versions {
	return Versions{CuDNN: cmp.Or(v.CuDNN, o.CuDNN), CuBLAS: cmp.Or(v.CuBLAS, o.CuBLAS), Libtorch: cmp.Or(v.Libtorch, o.Libtorch)}
}

// Difference describes the versions that are set in both v and from and differ, such as "cuDNN
// 9.19.0 instead of 9.10.2". It returns "" if there are none.
func (v Versions) Difference(from Versions) string {
	var out []string
	for _, lib := range []struct{ name, got, want string }{
		{"libtorch", v.Libtorch, from.Libtorch}, {"cuDNN", v.CuDNN, from.CuDNN}, {"cuBLAS", v.CuBLAS, from.CuBLAS},
	} {
		if lib.got != "" && lib.want != "" && lib.got != lib.want {
			out = append(out, fmt.Sprintf("%s %s instead of %s", lib.name, lib.got, lib.want))
		}
	}
	return strings.Join(out, " and ")
}
