package cudalibs

import "testing"

func TestDifferenceIgnoresEmptyVersions(t *testing.T) {
	now := Versions{CuDNN: "9.19.0", CuBLAS: "13.1.0", Libtorch: "2.11.0"}
	for other, want := range map[Versions]string{
		{}:                                  "",
		now:                                 "",
		{CuBLAS: "13.1.0"}:                  "",
		{CuDNN: "9.10.2"}:                   "cuDNN 9.19.0 instead of 9.10.2",
		{Libtorch: "2.12.0"}:                "libtorch 2.11.0 instead of 2.12.0",
		{CuDNN: "9.10.2", CuBLAS: "12.8.4"}: "cuDNN 9.19.0 instead of 9.10.2 and cuBLAS 13.1.0 instead of 12.8.4",
	} {
		if got := now.Difference(other); got != want || (other.Difference(now) == "") != (want == "") {
			t.Errorf("against %v: got %q, want %q", other, got, want)
		}
		if got := now.Matches(other); got != (want == "") {
			t.Errorf("against %v: Matches is %v", other, got)
		}
	}
}
