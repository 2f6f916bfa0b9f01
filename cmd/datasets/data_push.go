package datasets

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/data/pack"
	"mp/internal/quantity"
	"mp/internal/shell"
	"mp/worker/packs"
)

// pushResult is the result of `mp data push`.
type pushResult struct {
	To     string `json:"to"`
	Images int    `json:"images"`
	Bytes  int64  `json:"bytes"`
	Sent   int64  `json:"sent"` // bytes uploaded; the rest was already at the destination
}

// newPushCommand returns `mp data push`.
func newPushCommand(e *cli.Env) *cobra.Command {
	var o launch.PackOptions
	c := &cobra.Command{
		Use:   "push DIR s3://BUCKET/PREFIX",
		Short: "Upload a dataset to S3 for workers to download",
		Long: "Pack the images in DIR and upload the packs for `mp worker --data-store` or `--data`, replacing any under that prefix. Run the command again to resume an interrupted upload.\n" +
			"\nCredentials come from the AWS_* variables, a profile or a role; see `mp help backup`. Set AWS_ENDPOINT_URL for a server other than Amazon S3.",
		Example: "  mp data push photos s3://bucket/data/photos",
		Args:    cli.ExactArgs("DIR", "s3://BUCKET/PREFIX"),
		RunE: func(c *cobra.Command, args []string) error {
			return pushData(c.Context(), e, args[0], args[1], o)
		},
	}
	cli.AddPackFlags(c, &o)
	return c
}

// pushData uploads the training and validation packs of dir to the S3 location dest. It builds them
// first if necessary.
func pushData(ctx context.Context, e *cli.Env, dir, dest string, o launch.PackOptions) error {
	store, err := cli.OpenDatasetStore(e, dest)
	if err != nil {
		return err
	}
	train, val, err := cli.OpenTrainValPacks(ctx, e, dir, o)
	if err != nil {
		return err
	}
	defer train.Close()
	defer val.Close()

	r := pushResult{To: dest, Images: train.Len() + val.Len(), Bytes: train.Size() + val.Size()}
	report, end := cli.TrackProgress("push images", e.ByteProgress)
	r.Sent, err = packs.Push(ctx, store, []*pack.Pack{train, val}, report)
	end()
	if err != nil {
		return fmt.Errorf("push images to %s: %w", dest, err)
	}

	if e.JSON {
		return e.PrintJSON(r)
	}
	fmt.Fprintf(e.Human(), "%s: %d images, %s; uploaded %s\nnext: %s\n",
		dest, r.Images, quantity.FormatSize(r.Bytes), quantity.FormatSize(r.Sent), shell.Command("mp worker --data {}", dest))
	return nil
}
