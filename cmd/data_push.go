package cmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/data/pack"
	"mp/job"
	"mp/worker/packs"
)

// pushResult is the result of `mp data push`.
type pushResult struct {
	To     string `json:"to"`
	Images int    `json:"images"`
	Bytes  int64  `json:"bytes"`
	Sent   int64  `json:"sent"` // the rest was there
}

func newDataPush(e *cli.Env) *cobra.Command {
	var o cli.PackOptions
	c := &cobra.Command{
		Use:   "push DIR s3://BUCKET/PREFIX",
		Short: "Bring images to S3 storage, from which workers take them",
		Long: "push packs the images of DIR and uploads the packs for `mp worker --data s3://BUCKET/PREFIX`, in place of those that the prefix\n" +
			"has. If it is interrupted, the same command goes on. AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are the credentials;\n" +
			"AWS_ENDPOINT_URL names another server than Amazon's.",
		Example: "  mp data push miniplaces s3://bucket/miniplaces",
		Args:    cli.ExactArgs("DIR", "s3://BUCKET/PREFIX"),
		RunE: func(c *cobra.Command, args []string) error {
			return pushData(c.Context(), e, args[0], args[1], o)
		},
	}
	addStoreFlags(c, &o)
	return c
}

// imageStore opens a prefix of a bucket.
func imageStore(e *cli.Env, where string) (packs.Store, error) {
	if !strings.HasPrefix(where, "s3://") {
		return nil, fmt.Errorf("%w: images at %q: want s3://BUCKET/PREFIX", job.ErrConfig, where)
	}
	return server.OpenStore(e.Lookup, where)
}

func pushData(ctx context.Context, e *cli.Env, dir, to string, o cli.PackOptions) error {
	store, err := imageStore(e, to)
	if err != nil {
		return err
	}
	train, val, err := cli.OpenBoth(ctx, e, dir, o)
	if err != nil {
		return err
	}
	defer train.Close()
	defer val.Close()
	r := pushResult{To: to, Images: train.Len() + val.Len(), Bytes: train.Size() + val.Size()}
	report, end := cli.Follow("push images", e.ByteProgress)
	r.Sent, err = packs.Push(ctx, store, []*pack.Pack{train, val}, report)
	end()
	if err != nil {
		return fmt.Errorf("push images to %s: %w", to, err)
	}
	if e.JSON {
		return e.PrintJSON(r)
	}
	fmt.Fprintf(e.Human(), "%s has %d images in %s; %s were sent now\nnext: mp worker --data %[1]s\n", to, r.Images, gigabytes(r.Bytes), gigabytes(r.Sent))
	return nil
}
