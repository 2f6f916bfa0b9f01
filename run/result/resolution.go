package result

import "fmt"

// Resolution describes the pixels to which an eps or a certified radius applies. Files of earlier versions lack it.
type Resolution struct {
	EpsSize        int  `json:"eps_size,omitempty"`        // width and height of the perturbed images
	OriginalPixels bool `json:"original_pixels,omitempty"` // they are perturbed before the model's resize and crop
	EnlargedImages int  `json:"enlarged_images,omitempty"` // images that are enlarged for the model
	OriginalSize   int  `json:"original_size,omitempty"`   // their size, if all images are squares of one size
}

// Where completes a sentence such as "eps applies", or returns "" if the perturbed images are the model's input and none
// was enlarged.
func (r Resolution) Where() string {
	switch {
	case r.OriginalPixels:
		return fmt.Sprintf("at the original %d px, before the images are resized for the model", r.EpsSize)
	case r.EnlargedImages == 0:
		return ""
	case r.OriginalSize >= r.EpsSize:
		return fmt.Sprintf("at %d px, after enlarging and cropping the images", r.EpsSize)
	case r.OriginalSize > 0:
		return fmt.Sprintf("at %d px, after enlarging the images from %d px", r.EpsSize, r.OriginalSize)
	}
	return fmt.Sprintf("at %d px, after enlarging %d of the images", r.EpsSize, r.EnlargedImages)
}

// Describe returns a sentence on where eps applies, or "" if Where is empty.
func (r Resolution) Describe() string {
	if r.Where() == "" {
		return ""
	}
	return "eps applies " + r.Where()
}

// Suffix is a short form of Where that follows a value or a label, such as " at 64 px".
func (r Resolution) Suffix() string {
	switch {
	case r.OriginalPixels:
		return fmt.Sprintf(" at the original %d px", r.EpsSize)
	case r.EnlargedImages > 0:
		return fmt.Sprintf(" at %d px", r.EpsSize)
	}
	return ""
}
