// Package cudalibs compares the versions of the CUDA libraries that affect how a GPU rounds. It imports nothing of this module.
package cudalibs

import (
	"fmt"
	"strings"
)

// Versions is embedded in the records that describe a device. A version is empty on a CPU and in records of earlier releases.
type Versions struct {
	CuDNN  string `json:"cudnn,omitempty"` // such as "9.19.0"
	CuBLAS string `json:"cublas,omitempty"`
}

// Difference describes the versions that both sides have and that differ, such as "cuDNN 9.19.0 instead of 9.10.2"; empty if there are none.
func (v Versions) Difference(from Versions) string {
	var out []string
	for _, l := range [][3]string{{"cuDNN", v.CuDNN, from.CuDNN}, {"cuBLAS", v.CuBLAS, from.CuBLAS}} {
		if l[1] != "" && l[2] != "" && l[1] != l[2] {
			out = append(out, fmt.Sprintf("%s %s instead of %s", l[0], l[1], l[2]))
		}
	}
	return strings.Join(out, " and ")
}
