// Package s3 implements checkpoint.Store on storage with an S3 API (Amazon's, MinIO, Ceph, Garage, a gateway). It transfers
// objects and does not interpret them. Only Config.Configure uses the environment, and credentials never reach a log or an error.
//
// Large objects are uploaded in parts, three at a time (put.go), each with its CRC-32C, which the server compares; an object appears
// when its last part has arrived. Start reading at Config, then at Store.
package s3

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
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

// ErrConfig is in the chain of what Validate returns.
var ErrConfig = badinput.New("invalid S3 configuration")

// Config says where objects are kept and who asks.
type Config struct {
	// Endpoint is the server, http://HOST:PORT or https://HOST. Empty: Amazon's.
	Endpoint string
	// Region as the server knows it; empty: the bucket's own at Amazon, otherwise us-east-1, which most servers accept.
	Region string
	// Bucket must exist.
	Bucket string
	// Prefix stands before every key, with a slash between; empty: none.
	Prefix string
	// Credentials sign requests and refresh themselves. Source names their origin in errors.
	Credentials *credentials.Credentials
	Source      string
	// RootCAs verify the server's certificate; nil: the system's.
	RootCAs *x509.CertPool
	// PartBytes is the size of a part, from 5 MiB; 0: 16 MiB.
	PartBytes uint64
	// NoChecksums leaves the CRC-32C out, for servers that refuse it. Google's never get one.
	NoChecksums bool
}

// Validate returns what is wrong with the configuration, matching ErrConfig, or nil.
func (c Config) Validate() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrConfig, fmt.Sprintf(format, args...))
	}
	u, err := url.Parse(c.Endpoint)
	switch {
	case c.Endpoint != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil || strings.Trim(u.Path, "/") != ""):
		return bad("the endpoint must be http://HOST:PORT or https://HOST, without a path or user (AWS_ENDPOINT_URL, or endpoint_url in the profile)")
	case c.Bucket == "":
		return bad("no bucket: expected s3://BUCKET/PREFIX")
	case s3utils.CheckValidBucketName(c.Bucket) != nil:
		return bad("bucket %q: %v", c.Bucket, s3utils.CheckValidBucketName(c.Bucket))
	case c.PartBytes != 0 && c.PartBytes < 5<<20:
		return bad("part size of %d bytes is below the minimum of 5 MiB", c.PartBytes)
	}
	return nil
}

// Store is a checkpoint.Store in a bucket.
type Store struct {
	client *minio.Core
	cfg    Config
	google bool // which takes no parts
}

// tries bounds how often a request is sent that fails in a way that may pass; the pauses between grow to a second.
const tries = 5

// New checks the configuration. It connects to nobody yet.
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
	c.Prefix = strings.Trim(c.Prefix, "/")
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
		Creds: c.Credentials, Secure: secure, Transport: transport, Region: c.Region, TrailingHeaders: !c.NoChecksums, MaxRetries: tries,
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return &Store{client, c, google}, nil
}

func (s *Store) object(key string) string { return path.Join(s.cfg.Prefix, key) }

// say makes a sentence of what a server answers.
func (s *Store) say(what, key string, err error) error {
	var answer minio.ErrorResponse
	if !errors.As(err, &answer) {
		return fmt.Errorf("%s %s at %s: %w", what, key, s.cfg.Endpoint, err)
	}
	switch {
	case answer.Code == "NoSuchBucket":
		return fmt.Errorf("%s %s: %s has no bucket %s; create it first", what, key, s.cfg.Endpoint, s.cfg.Bucket)
	case answer.Code == "NoSuchKey" || answer.Code == "" && answer.StatusCode == http.StatusNotFound:
		return fmt.Errorf("%s %s at %s: %w", what, key, s.cfg.Endpoint, fs.ErrNotExist)
	case answer.StatusCode == http.StatusForbidden:
		return fmt.Errorf("%s %s: %s denied the credentials from %s access to bucket %s: %s: %w", what, key, s.cfg.Endpoint, s.cfg.Source, s.cfg.Bucket, answer.Code, fs.ErrPermission)
	}
	return fmt.Errorf("%s %s at %s: %w", what, key, s.cfg.Endpoint, err)
}

// Get returns an object's bytes.
func (s *Store) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	r, _, _, err := s.client.GetObject(ctx, s.cfg.Bucket, s.object(key), minio.GetObjectOptions{})
	if err != nil {
		return nil, s.say("get", key, err)
	}
	return r, nil
}

// List returns the keys below dir.
func (s *Store) List(ctx context.Context, dir string) ([]string, error) {
	ctx, cancel := context.WithCancel(ctx) // ends the listing when it is left
	defer cancel()
	var keys []string
	for o := range s.client.Client.ListObjects(ctx, s.cfg.Bucket, minio.ListObjectsOptions{Prefix: strings.TrimPrefix(s.object(dir)+"/", "./"), Recursive: true}) {
		if o.Err != nil {
			return nil, s.say("list", dir, o.Err)
		}
		keys = append(keys, strings.TrimPrefix(strings.TrimPrefix(o.Key, s.cfg.Prefix), "/"))
	}
	if err := ctx.Err(); err != nil {
		return nil, s.say("list", dir, err)
	}
	slices.Sort(keys)
	return keys, nil
}

// Remove removes an object.
func (s *Store) Remove(ctx context.Context, key string) error {
	if err := s.client.RemoveObject(ctx, s.cfg.Bucket, s.object(key), minio.RemoveObjectOptions{}); err != nil {
		return s.say("remove", key, err)
	}
	return nil
}

// Sweep gives up the uploads below dir whose last part has not come.
func (s *Store) Sweep(ctx context.Context, dir string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for u := range s.client.Client.ListIncompleteUploads(ctx, s.cfg.Bucket, s.object(dir)+"/", true) {
		err := u.Err
		if err == nil {
			err = s.client.AbortMultipartUpload(ctx, s.cfg.Bucket, u.Key, u.UploadID)
		}
		if err != nil && minio.ToErrorResponse(err).Code != minio.NoSuchUpload { // it ended meanwhile, or there is none
			return s.say("abort uploads under", dir, err)
		}
	}
	return nil
}
