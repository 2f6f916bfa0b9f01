// Package imagenet lists the classes of ImageNet-1k, and matches the names that datasets and models
// give them. It does no I/O. Start reading at Respell.
//
// The WordNet IDs and devkit labels are those of meta.mat in the ILSVRC2012 development kit
// (Russakovsky et al., 2015). The names are WordNet's (Princeton University), as torchvision
// abbreviates them.
package imagenet
