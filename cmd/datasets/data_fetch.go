package datasets

import (
	"fmt"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/archive"
	"mp/data/download"
	"mp/internal/quantity"
	"mp/internal/shell"
)

// newFetchCommand returns `mp data fetch`.
func newFetchCommand(e *cli.Env) *cobra.Command {
	o := download.Options{Progress: newByteProgress(e)}
	o.OnFile = func(f download.File) {
		checksum := "the given SHA-256"
		if o.SHA256 == "" {
			checksum = "the published MD5"
		}
		fmt.Fprintf(e.Human(), "%s: %s, matches %s\n", f.File, quantity.FormatSize(f.Bytes), checksum)
	}

	c := &cobra.Command{
		Use:   "fetch DIR",
		Short: "Download MiniPlaces, CIFAR-10, CIFAR-100 or MNIST",
		Long: "Download a dataset into DIR; by default the MiniPlaces archive and the label lists of the challenge's development kit. Run the command again to resume an interrupted " +
			"download, provided that the remote file has not changed.\n\n" +
			"A file that does not match its published checksum, or --sha256, is discarded. MIT publishes no checksum of MiniPlaces, so take it from a copy that you trust; this command prints it.",
		Example:     "  mp data fetch cifar10 --dataset cifar10\n  mp data fetch miniplaces\n  mp data fetch miniplaces --url https://mirror.example/data.tar.gz --lists none",
		Args:        cli.ExactArgs("DIR"),
		Annotations: map[string]string{cli.NewDataset: cli.Downloaded},
		RunE: func(c *cobra.Command, args []string) error {
			o.Dir = args[0]
			result, err := download.Fetch(c.Context(), o)
			if err != nil {
				return err
			}
			return printFetched(e, result)
		},
	}

	c.Flags().StringVar(&o.Dataset, "dataset", download.MiniPlaces, "dataset to download: miniplaces, cifar10, cifar100 or mnist")
	c.Flags().StringVar(&o.URL, "url", "", "URL of the archive or, for CIFAR and MNIST, of the folder with the files; default: the publisher's servers, HTTPS first")
	c.Flags().StringVar(&o.Lists, "lists", archive.ListsURL, "URL of the folder with categories.txt, train.txt and val.txt, or none")
	c.Flags().StringVar(&o.SHA256, "sha256", "", "expected SHA-256 of the archive, in hexadecimal; default: the published checksum, if there is one")
	return c
}

func newByteProgress(e *cli.Env) download.Progress {
	return func(title string) (func(done, total int64), func()) { return cli.TrackProgress(title, e.ByteProgress) }
}

// printFetched prints the result of a download and the next command to run. r has either Files,
// which are ready for training, or an Archive to unpack.
func printFetched(e *cli.Env, r download.Result) error {
	if e.JSON {
		return e.PrintJSON(r)
	}
	if len(r.Files) > 0 { // OnFile has already printed each file
		_, err := fmt.Fprintf(e.Human(), "next: %s\n", shell.Command("mp train {}", r.Dir))
		return err
	}

	note := ""
	if r.Unverified {
		note = "downloaded without encryption from " + r.URL + ": compare its SHA-256 with a trusted copy\n"
	}
	_, err := fmt.Fprintf(e.Human(), "%s: %s, SHA-256 %s\n%snext: %s\n",
		r.Archive, quantity.FormatSize(r.Bytes), r.SHA256, note, shell.Command("mp data unpack {}", r.Dir))
	return err
}
