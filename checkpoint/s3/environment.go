package s3

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"
)

var errMalformed = errors.New("a line in ~/.aws/config or ~/.aws/credentials is not KEY = VALUE")

// Timeouts of credential requests. Outside a cloud nothing answers at the metadata address, so that one is short.
const (
	metadataTimeout = 2 * time.Second
	roleTimeout     = 30 * time.Second
)

// Configure sets the endpoint, the region and the credentials as the AWS SDKs do. getenv must be the process's environment, because the
// library's providers read it too. It may block on the network to fetch temporary credentials.
func (c *Config) Configure(getenv func(string) string) error {
	profile := profileOf(getenv)
	c.Endpoint = cmp.Or(getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL"), profile["endpoint_url"])
	c.Region = cmp.Or(getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION"), profile["region"])
	c.NoChecksums = strings.EqualFold(cmp.Or(getenv("AWS_REQUEST_CHECKSUM_CALCULATION"), profile["request_checksum_calculation"]), "when_required")
	if err := c.Validate(); err != nil {
		return err
	}
	return c.chooseCredentials(getenv, profile)
}

// profileOf returns the selected profile's settings in the AWS config file; nil if there are none.
func profileOf(getenv func(string) string) map[string]string {
	file, err := ini.LoadSources(ini.LoadOptions{AllowNestedValues: true, InsensitiveKeys: true}, cmp.Or(getenv("AWS_CONFIG_FILE"), filepath.Join(getenv("HOME"), ".aws", "config")))
	if err != nil {
		return nil // the profile provider reports a malformed file
	}
	name := cmp.Or(getenv("AWS_PROFILE"), "default")
	if section, err := file.GetSection("profile " + name); err == nil {
		return section.KeysHash()
	}
	return file.Section(name).KeysHash()
}

// chooseCredentials takes the first configured provider, which the library then refreshes. credentials.Chain is not used: it discards
// errors, and continues with another identity or anonymously when a provider fails.
func (c *Config) chooseCredentials(getenv func(string) string, profile map[string]string) error {
	use := func(source string, p credentials.Provider) error {
		c.Source, c.Credentials = source, credentials.New(p)
		v, err := c.Credentials.GetWithContext(nil)
		switch {
		case ini.IsErrDelimiterNotFound(err): // its text quotes the line, which may be a secret
			err = errMalformed
		case err == nil && (v.AccessKeyID == "" || v.SecretAccessKey == ""):
			err = errors.New("no access key and secret")
		case err == nil:
			return nil
		}
		return fmt.Errorf("get credentials from %s: %w", source, err)
	}
	role := &credentials.IAM{Region: c.Region, Client: &http.Client{Timeout: roleTimeout}}
	direct := &http.Client{Timeout: metadataTimeout, Transport: &http.Transport{}} // a proxy cannot reach link-local addresses
	key, secret := getenv("AWS_ACCESS_KEY_ID"), getenv("AWS_SECRET_ACCESS_KEY")
	switch {
	case (key == "") != (secret == ""):
		return fmt.Errorf("%w: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither", ErrConfig)
	case key != "":
		return use("AWS_ACCESS_KEY_ID", &credentials.Static{Value: credentials.Value{AccessKeyID: key, SecretAccessKey: secret, SessionToken: getenv("AWS_SESSION_TOKEN"), SignerType: credentials.SignatureV4}})
	case getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		role.Endpoint = cmp.Or(getenv("AWS_ENDPOINT_URL_STS"), getenv("AWS_ENDPOINT_URL"))
		return use("AWS_WEB_IDENTITY_TOKEN_FILE", role)
	case profile["role_arn"] != "":
		return fmt.Errorf("%w: profiles with role_arn are not supported: select one with `credential_process = aws configure export-credentials --profile NAME`", ErrConfig)
	}
	name := getenv("AWS_PROFILE")
	noProfile := use("profile "+cmp.Or(name, "default"), &credentials.FileAWSCredentials{})
	switch {
	case noProfile == nil:
		return nil
	case name != "" && len(profile) == 0, errors.Is(noProfile, errMalformed), cmp.Or(profile["credential_process"], profile["sso_role_name"]) != "":
		return fmt.Errorf("%w: %w", ErrConfig, noProfile)
	case cmp.Or(getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"), getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")) != "":
		role.Client, direct.Timeout = direct, roleTimeout
		return use("the container's role", role)
	}
	noRole := errors.New("AWS_EC2_METADATA_DISABLED is set")
	if !strings.EqualFold(getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		role.Client, role.Endpoint = direct, strings.TrimRight(cmp.Or(getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), profile["ec2_metadata_service_endpoint"]), "/")
		if noRole = use("the instance role", role); noRole == nil {
			return nil
		}
	}
	return fmt.Errorf("%w: no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or AWS_PROFILE, or attach a role (%v; %v)", ErrConfig, noProfile, noRole)
}
