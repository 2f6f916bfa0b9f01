package cli

import (
	"github.com/spf13/pflag"

	"mp/app/eval"
)

// AddInputFlags declares the flags that override a model's preprocessing, other than its size.
func AddInputFlags(f *pflag.FlagSet, o *eval.Options) {
	f.StringVar(&o.Fit, "fit", "", "how images become square: crop, pad or squash; default: from the checkpoint, else crop")
	f.StringVar(&o.Background, "background", "", "color behind transparent pixels, such as white, or none; default: from the checkpoint, else none")
	f.StringVar(&o.PixelRange, "pixel-range", "", "values of 16-bit images that become black and white, such as 0,4095, or none; default: from the checkpoint, else none")
	f.StringVar(&o.Orientation, "orientation", "", "exif rotates photos as their Exif tag specifies, stored ignores the tag; default: from the checkpoint, else stored for ImageNet and exif for other images")
	f.Float64SliceVar(&o.Mean, "mean", nil, "normalization mean that the model was trained with, for pixel values in [0, 1]; one number, or three for RGB; with several models, applies to "+
		"those whose checkpoints record none; default: from the checkpoint, else ImageNet's")
	f.Float64SliceVar(&o.Std, "std", nil, "normalization standard deviation; use --mean 0 --std 1 for a model that normalizes its own input; default: from the checkpoint, else ImageNet's")
	f.StringVar(&o.Scale, "scale", "", "resize the short side to this many pixels before the center crop, or none; default: as in the run's validation, else none")
	f.StringVar(&o.Interpolation, "interpolation", "", "interpolation for resizing: nearest, bilinear, bicubic or random; default: as in the run's validation, else bilinear")
}
