package deploy

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"sigs.k8s.io/kustomize/api/types"
)

const s3Scheme = "s3://"

// hasBucket reports whether location has the form s3://BUCKET[/PREFIX].
func hasBucket(location string) bool {
	rest, ok := strings.CutPrefix(location, s3Scheme)
	return ok && rest != "" && rest[0] != '/'
}

// checkStorage validates Checkpoints, DataStore and Endpoint.
func (c Config) checkStorage() error {
	switch {
	case c.Checkpoints != "" && !hasBucket(c.Checkpoints) && !dnsLabel.MatchString(c.Checkpoints):
		return fmt.Errorf("invalid --checkpoints %q: want s3://BUCKET/PREFIX or the name of a PersistentVolumeClaim", c.Checkpoints)
	case c.DataStore != "" && !hasBucket(c.DataStore):
		return fmt.Errorf("invalid --data-store %q: want s3://BUCKET/PREFIX", c.DataStore)
	case c.Endpoint == "":
		return nil
	case !hasBucket(c.Checkpoints) && c.DataStore == "":
		return fmt.Errorf("--s3-endpoint %s requires --checkpoints s3://BUCKET/PREFIX or --data-store", c.Endpoint)
	}
	if _, err := c.endpointPort(); err != nil {
		return fmt.Errorf("invalid --s3-endpoint %q: want a URL such as https://s3.example:9000", c.Endpoint)
	}
	return nil
}

// endpointPort returns the TCP port of the S3 server.
func (c Config) endpointPort() (int, error) {
	if c.Endpoint == "" {
		return 443, nil
	}
	u, err := url.Parse(c.Endpoint)
	switch {
	case err != nil:
		return 0, err
	case u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https":
		return 0, errors.New("not an HTTP or HTTPS URL")
	case u.Port() != "":
		return strconv.Atoi(u.Port())
	case u.Scheme == "http":
		return 80, nil
	}
	return 443, nil
}

// allowEndpoint opens the port of Endpoint in a component's NetworkPolicy. It returns the
// environment variables that select the endpoint.
func (c Config) allowEndpoint(k *types.Kustomization, policy string) ([]object, error) {
	if c.Endpoint == "" {
		return nil, nil
	}
	port, err := c.endpointPort()
	if err != nil {
		return nil, err
	}
	k.Patches = append(k.Patches, types.Patch{
		Target: selectResource("NetworkPolicy", policy),
		Patch:  fmt.Sprintf(`[{"op": "replace", "path": "/spec/egress/0/ports/0/port", "value": %d}]`, port),
	})
	return []object{{"name": "AWS_ENDPOINT_URL", "value": c.Endpoint}}, nil
}

// addDataStore lets workers download datasets from S3.
// Without Data, it also removes the workers' data volume and --data flag.
func (c Config) addDataStore(settings *types.Kustomization) error {
	if c.DataStore == "" {
		return nil
	}
	addComponent(settings, "data-store")
	env, err := c.allowEndpoint(settings, "mp-data-store")
	if err != nil {
		return err
	}
	container := object{"name": "worker", "env": append(env, object{"name": "MP_DATA_STORE", "value": c.DataStore})}
	pod := object{"containers": []object{container}}
	if c.Data == "" {
		container["volumeMounts"] = []object{{"mountPath": "/data", "$patch": "delete"}}
		pod["volumes"] = []object{{"name": "data", "$patch": "delete"}}
		addOperations(settings, selectResource("Job", "mp-worker"),
			object{"op": "test", "path": workerDataArg, "value": "--data=/data"}, object{"op": "remove", "path": workerDataArg})
	}
	return addPatches(settings, podPatch("batch/v1", "Job", "mp-worker", pod))
}
