package testutil

import (
	"os"
	"strings"
)

// WithoutAWS removes every source of AWS credentials from this process and its children, so that no test contacts a cloud metadata address.
// Call it in TestMain of a package that may open an s3:// location.
func WithoutAWS() {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	os.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:0") // in case the switch above is ignored; no socket has port 0
	os.Setenv("AWS_CONFIG_FILE", os.DevNull)
	os.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
}
