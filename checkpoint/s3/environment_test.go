package s3

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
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
	os.Exit(m.Run())
}

// cloud mocks S3, STS, the container endpoint and IMDSv2 at one address.
type cloud struct {
	url string

	mu       sync.Mutex
	lifetime time.Duration // of the credentials that it issues
	issued   int
	down     bool   // it issues none
	signed   string // KEY/DATE/REGION/... of the last S3 request
	metadata int    // requests
}

func newCloud(t *testing.T, variables map[string]string) *cloud {
	c := &cloud{}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	c.url = server.URL
	dir := t.TempDir()
	t.Setenv("AWS_ENDPOINT_URL_S3", c.url)
	t.Setenv("AWS_ENDPOINT_URL_STS", c.url)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", c.url+"/")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "")
	for name, value := range variables {
		value = strings.ReplaceAll(value, "URL", c.url)
		if strings.HasSuffix(name, "_FILE") {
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

func (c *cloud) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	issue := func(source string, allowed bool, format string) {
		if c.down || !allowed {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		c.issued++
		fmt.Fprintf(w, format, fmt.Sprint(source, c.issued), time.Now().Add(c.lifetime).UTC().Format(time.RFC3339))
	}
	const role = `{"Code":"Success","AccessKeyId":%q,"SecretAccessKey":"very-secret","Token":"t","Expiration":%q}`
	if strings.HasPrefix(r.URL.Path, "/latest/") {
		c.metadata++
	}
	switch r.URL.Path {
	case "/latest/api/token":
		io.WriteString(w, "session")
	case "/latest/meta-data/iam/security-credentials/":
		io.WriteString(w, "trainer")
	case "/latest/meta-data/iam/security-credentials/trainer":
		issue("instance", r.Header.Get("X-aws-ec2-metadata-token") == "session", role)
	case "/container":
		issue("container", r.Header.Get("Authorization") == "pod", role)
	case "/":
		issue("web", r.FormValue("WebIdentityToken") == "jwt" && r.FormValue("RoleArn") == "arn:role",
			`<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId>`+
				`<SecretAccessKey>very-secret</SecretAccessKey><Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
	default:
		_, c.signed, _ = strings.Cut(r.Header.Get("Authorization"), "Credential=")
		w.WriteHeader(http.StatusNoContent)
	}
}

func configured() (*Store, error) {
	c := Config{Bucket: "bucket"}
	if err := c.Configure(os.Getenv); err != nil {
		return nil, err
	}
	return New(c)
}

// sign sends a request, and returns the key and region that signed it.
func (c *cloud) sign(t *testing.T, s *Store) string {
	t.Helper()
	if err := s.Remove(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	scope := strings.Split(c.signed, "/")
	return scope[0] + " " + scope[2]
}

const profiles = "[default]\naws_access_key_id = usual\naws_secret_access_key = very-secret\n[lab]\naws_access_key_id=lab\naws_secret_access_key=very-secret\n"

func TestStaticCredentials(t *testing.T) {
	for want, variables := range map[string]map[string]string{
		"key us-east-1":   {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "very-secret", "AWS_SHARED_CREDENTIALS_FILE": profiles},
		"usual eu-west-1": {"AWS_SHARED_CREDENTIALS_FILE": profiles, "AWS_REGION": "eu-west-1", "AWS_CONFIG_FILE": "[default]\nregion = eu-west-2\n"},
		"lab eu-west-3": {"AWS_SHARED_CREDENTIALS_FILE": "\ufeff" + strings.ReplaceAll(profiles, "\n", "\r\n"), "AWS_PROFILE": "lab", "AWS_ENDPOINT_URL_S3": "",
			"AWS_CONFIG_FILE": "[profile lab]\r\ns3 =\r\n  addressing_style = path\r\nRegion = eu-west-3\r\nendpoint_url = URL\r\n"},
	} {
		t.Run(want, func(t *testing.T) {
			c := newCloud(t, variables)
			s, err := configured()
			if err != nil || s.cfg.Endpoint != c.url {
				t.Fatalf("got %+v, %v; want the mock's endpoint", s, err)
			}
			if got := c.sign(t, s); got != want || c.metadata > 0 {
				t.Errorf("signed by %q after %d metadata requests, want none", got, c.metadata)
			}
		})
	}
}

func TestRolesAreRefreshed(t *testing.T) {
	for source, variables := range map[string]map[string]string{
		"web":       {"AWS_WEB_IDENTITY_TOKEN_FILE": "jwt", "AWS_ROLE_ARN": "arn:role"},
		"container": {"AWS_CONTAINER_CREDENTIALS_FULL_URI": "URL/container", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "pod"},
		"instance":  {"AWS_CONFIG_FILE": "[default]\noutput = json\n"},
	} {
		t.Run(source, func(t *testing.T) {
			c := newCloud(t, variables)
			c.lifetime = -time.Minute
			s, err := configured()
			if err != nil {
				t.Fatal(err)
			}
			c.down = true
			if err := s.Remove(t.Context(), "a"); err == nil {
				t.Error("a request was sent although the credentials had expired")
			}
			c.down, c.lifetime = false, time.Hour
			for range 2 { // refreshed once, then cached
				if got, want := c.sign(t, s), source+"2 us-east-1"; got != want {
					t.Errorf("signed by %q, want %q", got, want)
				}
			}
		})
	}
}

// A source that is configured but unusable must not give way to the instance role, which is another identity.
func TestUnusableCredentials(t *testing.T) {
	for want, variables := range map[string]map[string]string{
		"AWS_EC2_METADATA_DISABLED is set": {"AWS_EC2_METADATA_DISABLED": "TRUE"},
		"AWS_SECRET_ACCESS_KEY":            {"AWS_ACCESS_KEY_ID": "key"},
		"profile typo":                     {"AWS_PROFILE": "typo", "AWS_SHARED_CREDENTIALS_FILE": profiles},
		"not KEY = VALUE":                  {"AWS_SHARED_CREDENTIALS_FILE": "[default]\naws_secret_access_key very-secret\n"},
		"role_arn":                         {"AWS_CONFIG_FILE": "[default]\nrole_arn = arn:role\nsource_profile = lab\n"},
		"exit status 1":                    {"AWS_CONFIG_FILE": "[default]\ncredential_process = false now\n"},
	} {
		t.Run(want, func(t *testing.T) {
			c := newCloud(t, variables)
			if _, err := configured(); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "very-secret") || c.metadata > 0 {
				t.Errorf("got %v after %d metadata requests", err, c.metadata)
			}
		})
	}
}
