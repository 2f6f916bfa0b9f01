package attack

import (
	"bytes"
	"testing"
)

func TestVisualizationAmplifiesPerturbation(t *testing.T) {
	before := []byte{0, 100, 255, 50, 100, 200} // two pixels
	planes := make([]float32, 6)
	for i, b := range before {
		planes[i%3*2+i/3] = float32(b) / 255
	}
	gray := bytes.Repeat([]byte{128}, 6)
	if c := Visualize(before, planes); !bytes.Equal(c.Adversarial, before) || c.String() != "no perturbation" || !bytes.Equal(c.Difference, gray) {
		t.Errorf("no perturbation: got %+v, %s", c, c)
	}
	planes[0] += 4. / 255  // red of the first
	planes[3] -= 2. / 255  // green of the second
	planes[4] += 10. / 255 // blue of the first, beyond white
	c := Visualize(before, planes)
	if want := []byte{4, 100, 255, 50, 98, 200}; !bytes.Equal(c.Adversarial, want) {
		t.Errorf("after: got %v, want %v", c.Adversarial, want)
	}
	if want := []byte{179, 128, 255, 128, 102, 128}; !bytes.Equal(c.Difference, want) || c.String() != "x 13, at most 10.00/255" {
		t.Errorf("difference: got %v, %s; want %v", c.Difference, c, want)
	}
}

func TestVisualizationOfOneChannelIsGray(t *testing.T) {
	c := Visualize([]byte{10, 10, 10, 50, 50, 50}, []float32{14. / 255, 48. / 255})
	if want := []byte{14, 14, 14, 48, 48, 48}; !bytes.Equal(c.Adversarial, want) {
		t.Errorf("got %v, want %v", c.Adversarial, want)
	}
}
