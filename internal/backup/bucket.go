package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"
)

// bucket is a Target in a store with the interface of S3.
type bucket struct {
	*remote
	name, prefix string
	client       *s3.Client
	credentials  aws.CredentialsProvider
}

// openBucket returns the target s3://bucket/prefix. Keys, region and endpoint in env take precedence
// over what the SDK finds by itself: profiles, web identity, and roles of containers and instances.
func openBucket(u *url.URL, env func(string) string) (*bucket, error) {
	if u.Host == "" || u.User != nil {
		return nil, fmt.Errorf("%s: want s3://bucket/prefix", u.Redacted())
	}
	endpoint := cmp.Or(env("AWS_ENDPOINT_URL_S3"), env("AWS_ENDPOINT_URL"))
	if at, err := url.Parse(endpoint); endpoint != "" && (err != nil || at.Host == "") {
		return nil, fmt.Errorf("AWS_ENDPOINT_URL is %q: want https://host", endpoint)
	}
	options := []func(*config.LoadOptions) error{
		config.WithRegion(cmp.Or(env("AWS_REGION"), env("AWS_DEFAULT_REGION"))),
		config.WithDefaultRegion("us-east-1"),
		config.WithHTTPClient(awshttp.NewBuildableClient().WithTimeout(stallTime)), // for credentials
		config.WithLogger(logging.Nop{}),
	}
	if id, secret := env("AWS_ACCESS_KEY_ID"), env("AWS_SECRET_ACCESS_KEY"); id != "" && secret != "" {
		options = append(options, config.WithCredentialsProvider(credentials.NewStaticCredentialsProvider(id, secret, env("AWS_SESSION_TOKEN"))))
	}
	cfg, err := config.LoadDefaultConfig(context.Background(), options...)
	if err != nil {
		return nil, fmt.Errorf("AWS configuration: %w", err)
	}
	b := &bucket{remote: newRemote(), name: u.Host, prefix: path.Clean("/" + u.Path)[1:], credentials: cfg.Credentials}
	b.client = s3.NewFromConfig(cfg, func(o *s3.Options) {
		if endpoint != "" {
			o.BaseEndpoint = &endpoint
		}
		o.UsePathStyle = o.BaseEndpoint != nil // other stores than Amazon's rarely have a host name for each bucket
		// Many of them also refuse the SDK's checksums in trailers, and 100-continue. Put sends Content-MD5.
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		o.ContinueHeaderThresholdBytes = -1
		o.Retryer = retry.NewStandard(func(o *retry.StandardOptions) {
			o.RateLimiter = ratelimit.None
			o.Backoff = retry.BackoffDelayerFunc(b.backoff)
		})
		if client, ok := o.HTTPClient.(*awshttp.BuildableClient); ok { // it has the authorities of AWS_CA_BUNDLE
			o.HTTPClient = client.WithTimeout(requestTime).WithTransportOptions(func(t *http.Transport) { t.DialContext = b.dial }).Freeze()
		}
	})
	return b, nil
}

func (b *bucket) backoff(attempt int, _ error) (time.Duration, error) {
	return rand.N(b.pause * time.Duration(attempt+1)), nil
}

func (b *bucket) String() string { return "s3://" + path.Join(b.name, b.prefix) }

func (b *bucket) key(name string) *string { return aws.String(path.Join(b.prefix, name)) }

// do runs one call of the SDK. The SDK retries for a few seconds, and never after a response has
// begun; do outlasts longer failures.
func (b *bucket) do(ctx context.Context, name string, call func() error) error {
	err := b.retry(ctx, func() error {
		if _, err := b.credentials.Retrieve(ctx); err != nil { // cached
			err = fmt.Errorf("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or give this machine a role: %w", err)
			if b.works.Load() {
				return transient{err}
			}
			return err
		}
		err := call()
		if mayPass(err) {
			return transient{err}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s in %s: %w", name, b, err)
	}
	return nil
}

// mayPass reports whether a call of the SDK that has failed may succeed later.
func mayPass(err error) bool {
	var failed *awshttp.ResponseError
	if errors.As(err, new(*retry.MaxAttemptsError)) {
		return true
	} else if !errors.As(err, &failed) {
		return false
	}
	status := failed.HTTPStatusCode() // 200 if the body was cut off
	return transientStatus(status) || status == http.StatusOK || status == http.StatusTemporaryRedirect
}

// noSuchKey reports whether the store has answered that an object does not exist.
func noSuchKey(err error) bool {
	var e smithy.APIError
	return errors.As(err, &e) && (e.ErrorCode() == "NoSuchKey" || e.ErrorCode() == "NotFound")
}

func (b *bucket) Get(ctx context.Context, name string) (data []byte, err error) {
	err = b.do(ctx, name, func() error {
		out, err := b.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &b.name, Key: b.key(name)})
		if noSuchKey(err) {
			return fs.ErrNotExist
		} else if err != nil {
			return err
		}
		defer out.Body.Close()
		if data, err = readBody(out.Body); err != nil {
			return err
		}
		return checkFile(data)
	})
	return data, err
}

func (b *bucket) Put(ctx context.Context, name string, data []byte) error {
	sum := md5.Sum(data) // buckets with Object Lock require a checksum, and every store knows this one
	return b.do(ctx, name, func() error {
		_, err := b.client.PutObject(ctx, &s3.PutObjectInput{
			Bucket: &b.name, Key: b.key(name), Body: bytes.NewReader(data), ContentMD5: aws.String(base64.StdEncoding.EncodeToString(sum[:])),
		})
		return err
	})
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	return b.do(ctx, name, func() error {
		if _, err := b.client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &b.name, Key: b.key(name)}); !noSuchKey(err) {
			return err
		}
		return nil
	})
}

// List does not use the SDK's paginator, which takes a page that it cannot continue for the last.
func (b *bucket) List(ctx context.Context, dir string) (names []string, err error) {
	prefix := *b.key(dir) + "/"
	in := &s3.ListObjectsV2Input{Bucket: &b.name, Prefix: &prefix}
	for seen := map[string]bool{}; ; {
		var page *s3.ListObjectsV2Output
		err := b.do(ctx, dir, func() (err error) {
			if page, err = b.client.ListObjectsV2(ctx, in); err != nil {
				return err
			}
			return checkPage(page, seen)
		})
		if err != nil {
			return nil, err
		}
		for _, object := range page.Contents {
			if name, ok := strings.CutPrefix(aws.ToString(object.Key), prefix); ok && name != "" && !strings.Contains(name, "/") {
				names = append(names, name)
			}
		}
		next := aws.ToString(page.NextContinuationToken)
		if next == "" {
			slices.Sort(names)
			return slices.Compact(names), nil
		}
		in.ContinuationToken, seen[next] = &next, true
	}
}

// checkPage returns an error unless a page is whole, and is the last or leads to a new one. The SDK
// decodes any XML or HTML document as an empty page.
func checkPage(page *s3.ListObjectsV2Output, seen map[string]bool) error {
	next := aws.ToString(page.NextContinuationToken)
	switch {
	case page.IsTruncated == nil:
		return errNoList
	case *page.IsTruncated && next == "", seen[next], int(aws.ToInt32(page.KeyCount)) > len(page.Contents):
		return errShortList
	}
	return nil
}
