package pixel

import (
	"testing"

	"mp/test/processors"
)

func TestOnOlderProcessors(t *testing.T) { processors.Run(t, "Twin|Golden|OpenCV|Pillow") }
