// Package s3 implements checkpoint.Store on S3-compatible storage (Amazon S3, MinIO, Ceph, Garage,
// gateways). It treats objects as opaque. Only Config.Configure and its credentials read the environment, and
// credentials never appear in logs or errors.
//
// Large objects use multipart uploads with three concurrent parts (put.go). The server verifies the
// CRC-32C of each part, and the object becomes visible only when the upload completes. Start
// reading at Config, then Store.
package s3

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"mp/internal/badinput"
)

// ErrConfig is matched by all errors about an invalid configuration.
var ErrConfig = badinput.New("invalid S3 configuration")

// Config specifies the location of the objects and the credentials to access them.
type Config struct {
	// Endpoint is the server's URL, http://HOST:PORT or https://HOST. Empty means Amazon S3.
	Endpoint string
	// Region is the bucket's region. If empty, it is detected on Amazon S3; other servers get
	// us-east-1, which most accept.
	Region string
	// Bucket must exist.
	Bucket string
	// Prefix, if set, is prepended to every key, followed by a slash.
	Prefix string
	// Credentials sign requests and refresh themselves. Source names their origin in errors.
	Credentials *credentials.Credentials
	Source      string
	// RootCAs verify the server's certificate. Nil means the system pool.
	RootCAs *x509.CertPool
	// PartBytes is the part size of multipart uploads, at least 5 MiB. Zero means 16 MiB.
	PartBytes uint64
	// NoChecksums omits the CRC-32C, for servers that reject it. It is implied for Google Cloud
	// Storage.
	NoChecksums bool

	provider *sdkProvider // behind Credentials, if Configure has set them
}

// Validate returns an error that matches ErrConfig if the configuration is invalid.
func (c Config) Validate() error {
	invalid := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrConfig, fmt.Sprintf(format, args...))
	}
	switch {
	case c.Endpoint != "" && !isValidEndpoint(c.Endpoint):
		return invalid("the endpoint must be http://HOST:PORT or https://HOST, without a path or user " +
			"(AWS_ENDPOINT_URL, or endpoint_url in the profile)")
	case c.Bucket == "":
		return invalid("no bucket: expected s3://BUCKET/PREFIX")
	case strings.Contains(c.Bucket, "@"): // the message must not repeat a key
		return invalid("expected s3://BUCKET/PREFIX: set credentials as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	case s3utils.CheckValidBucketName(c.Bucket) != nil:
		return invalid("bucket %q: %v", c.Bucket, s3utils.CheckValidBucketName(c.Bucket))
	case c.PartBytes != 0 && c.PartBytes < 5<<20:
		return invalid("part size of %d bytes is below the minimum of 5 MiB", c.PartBytes)
	}
	return nil
}

// isValidEndpoint reports whether endpoint is an HTTP or HTTPS URL without a path or user.
func isValidEndpoint(endpoint string) bool {
	u, err := url.Parse(endpoint)
	if err != nil || u.Host == "" {
		return false
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.User == nil && strings.Trim(u.Path, "/") == ""
}

// Store is a checkpoint.Store in a bucket.
type Store struct {
	client *minio.Core
	cfg    Config
	isGCS  bool // Google Cloud Storage, for which multipart uploads are disabled
}

// maxAttempts limits the attempts for a request that fails with a transient error. The backoff
// grows to one second.
const maxAttempts = 5

// New validates the configuration and returns a Store. It does not connect to the server.
func New(c Config) (*Store, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}

	if c.PartBytes == 0 {
		c.PartBytes = 16 << 20
	}
	if c.Endpoint == "" {
		c.Endpoint = "https://" + strings.TrimSuffix("s3."+c.Region, ".") + ".amazonaws.com"
	} else if c.Region == "" {
		c.Region = defaultRegion
	}
	c.Prefix = strings.Trim(path.Clean("/"+c.Prefix), "/") // objectName cleans it too, and listed keys must start with it

	u, err := url.Parse(c.Endpoint)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	google := s3utils.IsGoogleEndpoint(*u)
	c.NoChecksums = c.NoChecksums || google

	secure := u.Scheme == "https"
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if secure && c.RootCAs != nil {
		transport.TLSClientConfig.RootCAs = c.RootCAs
	}

	client, err := minio.NewCore(u.Host, &minio.Options{
		Creds: c.Credentials, Secure: secure, Transport: revokingTransport{transport}, Region: c.Region,
		TrailingHeaders: !c.NoChecksums, MaxRetries: maxAttempts,
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return &Store{client, c, google}, nil
}

func (s *Store) objectName(key string) string { return path.Join(s.cfg.Prefix, key) }

// wrapError adds the operation and key to err. It maps a missing key to fs.ErrNotExist and denied
// access to fs.ErrPermission. After a rejection, the next request reads the credentials again.
func (s *Store) wrapError(op, key string, err error) error {
	var response minio.ErrorResponse
	if !errors.As(err, &response) {
		return fmt.Errorf("%s %s at %s: %w", op, key, s.cfg.Endpoint, err)
	}

	rejections := []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden} // an expired token gives the first
	if s.cfg.provider != nil && slices.Contains(rejections, response.StatusCode) {
		s.cfg.provider.isStale.Store(true)
	}

	switch {
	case response.Code == "NoSuchBucket":
		return fmt.Errorf("%s %s: %s has no bucket %s; create it first", op, key, s.cfg.Endpoint, s.cfg.Bucket)
	case response.Code == "NoSuchKey", response.Code == "" && response.StatusCode == http.StatusNotFound:
		return fmt.Errorf("%s %s at %s: %w", op, key, s.cfg.Endpoint, fs.ErrNotExist)
	case response.StatusCode == http.StatusForbidden:
		return fmt.Errorf("%s %s: %s denied the credentials from %s access to bucket %s: %s: %w",
			op, key, s.cfg.Endpoint, s.cfg.Source, s.cfg.Bucket, response.Code, fs.ErrPermission)
	}
	return fmt.Errorf("%s %s at %s: %w", op, key, s.cfg.Endpoint, err)
}

// Get opens an object for reading.
func (s *Store) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	r, _, _, err := s.client.GetObject(ctx, s.cfg.Bucket, s.objectName(key), minio.GetObjectOptions{})
	if err != nil {
		return nil, s.wrapError("get", key, err)
	}
	return r, nil
}

// List returns the sorted keys under dir.
func (s *Store) List(ctx context.Context, dir string) ([]string, error) {
	sizes, err := s.ListSizes(ctx, dir)
	return slices.Sorted(maps.Keys(sizes)), err
}

// ListSizes returns the sizes of the objects under dir, by key.
func (s *Store) ListSizes(ctx context.Context, dir string) (map[string]int64, error) {
	ctx, cancel := context.WithCancel(ctx) // stops the listing on an early return
	defer cancel()

	sizes := map[string]int64{}
	options := minio.ListObjectsOptions{Prefix: strings.TrimPrefix(s.objectName(dir)+"/", "./"), Recursive: true}
	for o := range s.client.Client.ListObjects(ctx, s.cfg.Bucket, options) {
		if o.Err != nil {
			return nil, s.wrapError("list", dir, o.Err)
		}
		sizes[strings.TrimPrefix(strings.TrimPrefix(o.Key, s.cfg.Prefix), "/")] = o.Size
	}
	if err := ctx.Err(); err != nil {
		return nil, s.wrapError("list", dir, err)
	}
	return sizes, nil
}

// Remove removes an object.
func (s *Store) Remove(ctx context.Context, key string) error {
	if err := s.client.RemoveObject(ctx, s.cfg.Bucket, s.objectName(key), minio.RemoveObjectOptions{}); err != nil {
		return s.wrapError("remove", key, err)
	}
	return nil
}

// RemoveIncomplete aborts the incomplete multipart uploads under dir.
func (s *Store) RemoveIncomplete(ctx context.Context, dir string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for u := range s.client.Client.ListIncompleteUploads(ctx, s.cfg.Bucket, s.objectName(dir)+"/", true) {
		err := u.Err
		if err == nil {
			err = s.client.AbortMultipartUpload(ctx, s.cfg.Bucket, u.Key, u.UploadID)
		}
		if err != nil && minio.ToErrorResponse(err).Code != minio.NoSuchUpload { // NoSuchUpload: it has just ended, or there are none
			return s.wrapError("abort uploads under", dir, err)
		}
	}
	return nil
}
