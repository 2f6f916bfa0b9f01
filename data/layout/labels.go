package layout

// Titles of the lines that BriefSummary omits.
const (
	titleLayout = "layout"
	titleSizes  = "sizes"
)

// Descriptions of validation images that are taken from the training images.
const (
	heldOutNote = "held out of the training images"
	sampledNote = "a sample of the training images, because nothing is held out (--val-split none)"
)
