package s3

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"mp/test/testutil"
)

func TestMain(m *testing.M) {
	testutil.WithoutAWS()
	// A request that misses the mocks, which are on loopback, fails at this proxy instead of leaving the machine.
	if os.Getenv("S3_ENDPOINT") == "" { // make s3-check may name a server elsewhere
		os.Setenv("HTTP_PROXY", "http://127.0.0.1:0")
		os.Setenv("HTTPS_PROXY", "http://127.0.0.1:0")
		os.Unsetenv("NO_PROXY")
		os.Unsetenv("no_proxy")
	}
	os.Exit(m.Run())
}

// mockAWS serves S3, STS, the container endpoint and IMDSv2 at one address.
type mockAWS struct {
	url string

	mu               sync.Mutex
	lifetime         time.Duration // of the credentials that it issues
	issued           int
	expired          string // the last key that was issued with a negative lifetime
	down             bool   // reject requests for credentials
	lastScope        string // KEY/DATE/REGION/... of the last S3 request
	metadataRequests int    // number of IMDS requests
}

func newMockAWS(t *testing.T, variables map[string]string) *mockAWS {
	c := &mockAWS{}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	c.url = server.URL
	dir := t.TempDir()
	t.Setenv("AWS_ENDPOINT_URL_S3", c.url)
	t.Setenv("AWS_ENDPOINT_URL_STS", c.url)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", c.url+"/")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "")
	for name, value := range variables {
		if name != "AWS_CA_BUNDLE" { // base64 may contain the placeholder
			value = strings.ReplaceAll(value, "URL", c.url)
		}
		if strings.HasSuffix(name, "_FILE") || name == "AWS_CA_BUNDLE" {
			path := filepath.Join(dir, name)
			if err := os.WriteFile(path, []byte(value), 0o600); err != nil {
				t.Fatal(err)
			}
			value = path
		}
		t.Setenv(name, value)
	}
	return c
}

func (c *mockAWS) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	issue := func(source string, allowed bool, format string) {
		if c.down || !allowed {
			w.WriteHeader(http.StatusForbidden) // not retried
			return
		}
		c.issued++
		if c.lifetime < 0 && source != "instance" { // see TestInstanceRoleOutlastsMetadataOutage
			c.expired = fmt.Sprint(source, c.issued)
		}
		fmt.Fprintf(w, format, fmt.Sprint(source, c.issued), time.Now().Add(c.lifetime).UTC().Format(time.RFC3339))
	}
	const role = `{"Code":"Success","AccessKeyId":%q,"SecretAccessKey":"very-secret","Token":"t","Expiration":%q}`
	if strings.HasPrefix(r.URL.Path, "/latest/") {
		c.metadataRequests++
	}
	switch r.URL.Path {
	case "/latest/api/token":
		w.Header().Set("X-aws-ec2-metadata-token-ttl-seconds", "300")
		io.WriteString(w, "session")
	case "/latest/meta-data/iam/security-credentials/":
		io.WriteString(w, "trainer")
	case "/latest/meta-data/iam/security-credentials/trainer":
		issue("instance", r.Header.Get("X-aws-ec2-metadata-token") == "session", role)
	case "/container":
		issue("container", r.Header.Get("Authorization") == "pod", role)
	case "/":
		action := r.FormValue("Action")
		source, authenticated := "web", r.FormValue("WebIdentityToken") == "jwt"
		if action == "AssumeRole" {
			source, authenticated = "assumed", strings.Contains(r.Header.Get("Authorization"), "Credential=lab/")
		}
		issue(source, authenticated && r.FormValue("RoleArn") == "arn:role", strings.ReplaceAll(
			`<ACTIONResponse><ACTIONResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>very-secret</SecretAccessKey>`+
				`<SessionToken>t</SessionToken><Expiration>%s</Expiration></Credentials></ACTIONResult></ACTIONResponse>`, "ACTION", action))
	default:
		_, c.lastScope, _ = strings.Cut(r.Header.Get("Authorization"), "Credential=")
		if strings.HasPrefix(c.lastScope, "revoked/") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		if strings.HasPrefix(c.lastScope, c.expired+"/") {
			w.WriteHeader(http.StatusBadRequest) // ExpiredToken
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}
}

func newStoreFromEnv() (*Store, error) {
	c := Config{Bucket: "bucket"}
	if err := c.Configure(os.Getenv); err != nil {
		return nil, err
	}
	return New(c)
}

// signingScope sends a request and returns the access key and region that signed it.
func (c *mockAWS) signingScope(t *testing.T, s *Store) string {
	t.Helper()
	if err := s.Remove(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	scope := strings.Split(c.lastScope, "/")
	return scope[0] + " " + scope[2]
}

const (
	labProfile      = "[lab]\naws_access_key_id=lab\naws_secret_access_key=very-secret\n"
	profiles        = "[default]\naws_access_key_id = usual\naws_secret_access_key = very-secret\n" + labProfile
	assumingProfile = "[default]\nrole_arn = arn:role\nsource_profile = lab\n"
)

func TestRejectedCredentialsAreReadAgain(t *testing.T) {
	c := newMockAWS(t, map[string]string{"AWS_SHARED_CREDENTIALS_FILE": strings.Replace(profiles, "usual", "revoked", 1)})
	s, err := newStoreFromEnv()
	if err != nil {
		t.Fatal(err)
	}
	for _, next := range []string{"", profiles} { // an editor empties the file before it writes
		if err := s.Remove(t.Context(), "a"); !errors.Is(err, os.ErrPermission) {
			t.Fatalf("got %v, want a rejection", err)
		}
		if err := os.WriteFile(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), []byte(next), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got := c.signingScope(t, s); got != "usual us-east-1" {
		t.Errorf("signed by %q, want the new key", got)
	}
}

func TestStaticCredentials(t *testing.T) {
	for want, variables := range map[string]map[string]string{
		"key us-east-1":   {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "very-secret", "AWS_SHARED_CREDENTIALS_FILE": profiles},
		"usual eu-west-1": {"AWS_SHARED_CREDENTIALS_FILE": profiles, "AWS_REGION": "eu-west-1", "AWS_CONFIG_FILE": "[default]\nregion = eu-west-2\n"},
		"usual eu-west-2": {"AWS_SHARED_CREDENTIALS_FILE": "\ufeff" + profiles, "AWS_CONFIG_FILE": "\ufeff[default]\nregion = eu-west-2\n"},
		"key eu-north-1": {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "very-secret", "AWS_DEFAULT_REGION": "eu-north-1",
			"AWS_SHARED_CREDENTIALS_FILE": "malformed, but unused"},
		"process us-east-1": {"AWS_CONFIG_FILE": "[default]\ncredential_process = " + `echo '{"Version":1,"AccessKeyId":"process","SecretAccessKey":"very-secret"}'`},
		"lab eu-west-3": {"AWS_SHARED_CREDENTIALS_FILE": "\ufeff" + strings.ReplaceAll(profiles, "\n", "\r\n"), "AWS_PROFILE": "lab", "AWS_ENDPOINT_URL_S3": "",
			"AWS_CONFIG_FILE": "[profile lab]\r\ns3 =\r\n  addressing_style = path\r\nRegion = eu-west-3\r\nendpoint_url = URL\r\n"},
	} {
		t.Run(want, func(t *testing.T) {
			c := newMockAWS(t, variables)
			s, err := newStoreFromEnv()
			if err != nil || s.cfg.Endpoint != c.url {
				t.Fatalf("got %+v, %v; want the mock's endpoint", s, err)
			}
			if got := c.signingScope(t, s); got != want || c.metadataRequests > 0 {
				t.Errorf("signed by %q after %d metadata requests, want none", got, c.metadataRequests)
			}
		})
	}
}

func TestKeysWorkWithAMissingProfile(t *testing.T) {
	for profile, want := range map[string]string{"stale": "stale", "lab": ""} {
		t.Run(profile, func(t *testing.T) {
			c := newMockAWS(t, map[string]string{
				"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "very-secret", "AWS_PROFILE": profile, "AWS_SHARED_CREDENTIALS_FILE": profiles,
			})
			s, err := newStoreFromEnv()
			if err != nil || s.cfg.Endpoint != c.url {
				t.Fatalf("got %+v, %v; want the mock's endpoint", s, err)
			}
			if got := c.signingScope(t, s); got != "key us-east-1" {
				t.Errorf("signed by %q, want the environment's key", got)
			}
			if got := FindIgnoredProfile(); got != want {
				t.Errorf("the ignored profile is %q, want %q", got, want)
			}
		})
	}
}

// After a failed refresh, the SDK keeps the old credentials for a minute. A rejection must end that wait.
func TestRolesAreRefreshed(t *testing.T) {
	for source, variables := range map[string]map[string]string{
		"web":       {"AWS_WEB_IDENTITY_TOKEN_FILE": "jwt", "AWS_ROLE_ARN": "arn:role"},
		"container": {"AWS_CONTAINER_CREDENTIALS_FULL_URI": "URL/container", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "pod"},
		"instance":  {"AWS_CONFIG_FILE": "[default]\noutput = json\n"},
		"assumed":   {"AWS_CONFIG_FILE": assumingProfile, "AWS_SHARED_CREDENTIALS_FILE": labProfile},
	} {
		t.Run(source, func(t *testing.T) {
			c := newMockAWS(t, variables)
			c.lifetime = -time.Minute
			s, err := newStoreFromEnv()
			if err != nil {
				t.Fatal(err)
			}
			if source != "instance" { // see TestInstanceRoleOutlastsMetadataOutage
				c.down = true
				if err := s.Remove(t.Context(), "a"); err == nil {
					t.Error("a request succeeded although the credentials had expired")
				}
			}
			c.down, c.lifetime = false, time.Hour
			for range 2 { // refreshed once, then cached
				if got, want := c.signingScope(t, s), source+"2 us-east-1"; got != want {
					t.Errorf("signed by %q, want %q", got, want)
				}
			}
		})
	}
}

// AWS extends the validity of instance credentials while the metadata service is down, and its SDKs keep using them.
func TestInstanceRoleOutlastsMetadataOutage(t *testing.T) {
	c := newMockAWS(t, nil)
	c.lifetime = -time.Minute
	s, err := newStoreFromEnv()
	if err != nil {
		t.Fatal(err)
	}
	c.down = true
	if got, want := c.signingScope(t, s), "instance1 us-east-1"; got != want {
		t.Errorf("signed by %q, want %q", got, want)
	}
}

func TestCredentialsAreRefreshedBeforeTheyExpire(t *testing.T) {
	c := newMockAWS(t, map[string]string{"AWS_WEB_IDENTITY_TOKEN_FILE": "jwt", "AWS_ROLE_ARN": "arn:role"})
	c.lifetime = refreshWindow / 2
	s, err := newStoreFromEnv()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := c.signingScope(t, s), "web2 us-east-1"; got != want {
		t.Errorf("signed by %q, want %q", got, want)
	}
}

// No request is sent: the credentials are static.
func TestEndpointPrecedence(t *testing.T) {
	const (
		general  = "[default]\nendpoint_url = http://127.0.0.1:1\n"
		services = "services = lab\n[services lab]\nsts =\n  endpoint_url = http://127.0.0.1:9\ns3 =\n  endpoint_url = http://127.0.0.1:2\n"
		ignore   = "ignore_configured_endpoint_urls = true\n"
	)
	for name, c := range map[string]struct{ file, globalVariable, s3Variable, ignoreVariable, want string }{
		"nothing":                 {},
		"profile":                 {file: general, want: "http://127.0.0.1:1"},
		"services section":        {file: general + services, want: "http://127.0.0.1:2"},
		"another service":         {file: general + strings.Replace(services, "s3 =", "ec2 =", 1), want: "http://127.0.0.1:1"},
		"global variable":         {file: general + services, globalVariable: "http://127.0.0.1:3", want: "http://127.0.0.1:3"},
		"S3 variable":             {file: general + services, globalVariable: "http://127.0.0.1:3", s3Variable: "http://127.0.0.1:4", want: "http://127.0.0.1:4"},
		"ignored by profile":      {file: general + ignore + services, globalVariable: "http://127.0.0.1:3", s3Variable: "http://127.0.0.1:4"},
		"ignored by variable":     {file: general + services, ignoreVariable: "true"},
		"variable cancels ignore": {file: general + ignore + services, ignoreVariable: "false", want: "http://127.0.0.1:2"},
	} {
		t.Run(name, func(t *testing.T) {
			newMockAWS(t, map[string]string{"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "very-secret", "AWS_CONFIG_FILE": c.file,
				"AWS_ENDPOINT_URL": c.globalVariable, "AWS_ENDPOINT_URL_S3": c.s3Variable, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": c.ignoreVariable})
			got := Config{Bucket: "bucket"}
			if err := got.Configure(os.Getenv); err != nil || got.Endpoint != c.want || got.Region != "" {
				t.Errorf("got endpoint %q in region %q, %v; want %q and no region", got.Endpoint, got.Region, err, c.want)
			}
		})
	}
}

// Servers such as MinIO provide STS at their own address.
func TestSTSUsesTheConfiguredEndpoint(t *testing.T) {
	for name, variables := range map[string]map[string]string{
		"web identity, global variable": {"AWS_ENDPOINT_URL": "URL", "AWS_WEB_IDENTITY_TOKEN_FILE": "jwt", "AWS_ROLE_ARN": "arn:role"},
		"role_arn, profile":             {"AWS_CONFIG_FILE": assumingProfile + "endpoint_url = URL\n"},
		"role_arn, services section":    {"AWS_CONFIG_FILE": assumingProfile + "services = lab\n[services lab]\nsts =\n  endpoint_url = URL\n"},
	} {
		t.Run(name, func(t *testing.T) {
			variables["AWS_SHARED_CREDENTIALS_FILE"] = labProfile
			c := newMockAWS(t, variables)
			os.Unsetenv("AWS_ENDPOINT_URL_STS") // restored with newMockAWS's variables
			if _, err := newStoreFromEnv(); err != nil || c.issued != 1 {
				t.Errorf("got %v and %d credentials from the mock, want 1", err, c.issued)
			}
		})
	}
}

func TestCABundleAndChecksumSetting(t *testing.T) {
	secure := &mockAWS{}
	server := httptest.NewTLSServer(secure)
	defer server.Close()
	newMockAWS(t, map[string]string{"AWS_ENDPOINT_URL_S3": server.URL, "AWS_SHARED_CREDENTIALS_FILE": profiles,
		"AWS_CONFIG_FILE": "[default]\nrequest_checksum_calculation = WHEN_REQUIRED\n",
		"AWS_CA_BUNDLE":   string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))})
	s, err := newStoreFromEnv()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := secure.signingScope(t, s), "usual us-east-1"; got != want || !s.cfg.NoChecksums {
		t.Errorf("signed by %q with NoChecksums %t, want %q and true", got, s.cfg.NoChecksums, want)
	}
}

// No request is sent.
func TestMetadataBypassesTheProxy(t *testing.T) {
	proxy := bypassProxyForMetadata(http.ProxyURL(&url.URL{Host: "proxy.example"}))
	for host, direct := range map[string]bool{"169.254.0.1": true, "[fd00:ec2::1]:80": true, "sts.example": false, "192.0.2.1": false} {
		if got, err := proxy(&http.Request{URL: &url.URL{Host: host}}); err != nil || (got == nil) != direct {
			t.Errorf("%s: got proxy %v, %v; want direct = %t", host, got, err, direct)
		}
	}
}

// A configured but unusable source must not fall back to the instance role, which is a different
// identity.
func TestUnusableCredentials(t *testing.T) {
	for want, variables := range map[string]map[string]string{
		"AWS_EC2_METADATA_DISABLED": {"AWS_EC2_METADATA_DISABLED": "TRUE"},
		"AWS_SECRET_ACCESS_KEY":     {"AWS_ACCESS_KEY_ID": "key"},
		"profile typo":              {"AWS_PROFILE": "typo", "AWS_SHARED_CREDENTIALS_FILE": profiles},
		"not KEY = VALUE":           {"AWS_SHARED_CREDENTIALS_FILE": "[default]\naws_secret_access_key very-secret\n"},
		"arn:role, of profile lab":  {"AWS_CONFIG_FILE": assumingProfile},
		"MFA":                       {"AWS_CONFIG_FILE": assumingProfile + "mfa_serial = device\n", "AWS_SHARED_CREDENTIALS_FILE": labProfile},
		"not valid JSON":            {"AWS_CONFIG_FILE": "[default]\ncredential_process = echo very-secret\n"},
		"exit status 1":             {"AWS_CONFIG_FILE": "[default]\ncredential_process = false now\n"},
	} {
		t.Run(want, func(t *testing.T) {
			c := newMockAWS(t, variables)
			_, err := newStoreFromEnv()
			wantError := errors.Is(err, ErrConfig) && strings.Contains(err.Error(), want)
			if !wantError || strings.Contains(err.Error(), "very-secret") || c.metadataRequests > 0 {
				t.Errorf("got %v after %d metadata requests", err, c.metadataRequests)
			}
		})
	}
}
