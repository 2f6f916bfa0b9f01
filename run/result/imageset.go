package result

import "math/bits"

// ImageSet has a bit for each image, in the order of numpy.packbits.
type ImageSet []byte

// NewImageSet returns the set of those of n images for which contains is true.
func NewImageSet(n int, contains func(image int) bool) ImageSet {
	set := make(ImageSet, (n+7)/8)
	for i := range n {
		if contains(i) {
			set[i/8] |= 0x80 >> (i % 8)
		}
	}
	return set
}

// PercentInAll returns the percentage of n images that are in every set.
func PercentInAll(n int, sets ...ImageSet) float64 {
	count := 0
	for first := 0; first < n; first += 8 {
		common := byte(0xff) << max(first+8-n, 0) // without the padding of the last byte
		for _, s := range sets {
			common &= s[first/8]
		}
		count += bits.OnesCount8(common)
	}
	return 100 * float64(count) / float64(n)
}

func (s ImageSet) contains(image int) bool { return s[image/8]&(0x80>>(image%8)) != 0 }
