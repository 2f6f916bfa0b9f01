package corruption

// brightness increases the value in HSV space, which preserves the ratios between the channels.
func brightness(img floatImage, severityIndex int, _ *generator) (floatImage, error) {
	delta := [...]float64{.1, .2, .3, .4, .5, .05, .1, .15, .2, .3}[severityIndex]
	for i := 0; i < len(img.v); i += 3 {
		c := img.v[i : i+3]
		value := max(c[0], c[1], c[2])
		for k, v := range c {
			if value == 0 {
				c[k] = delta
			} else {
				c[k] = v / value * clip(value+delta)
			}
		}
	}
	return img, nil
}

// saturate scales and shifts the saturation in HSV space.
func saturate(img floatImage, severityIndex int, _ *generator) (floatImage, error) {
	c := [...][2]float64{{.3, 0}, {.1, 0}, {2, 0}, {5, .1}, {20, .2}, {.3, 0}, {.1, 0}, {1.5, 0}, {2, .1}, {2.5, .2}}[severityIndex]
	for i := 0; i < len(img.v); i += 3 {
		rgb := img.v[i : i+3]
		value := max(rgb[0], rgb[1], rgb[2])
		saturation := 0.
		if value > 0 {
			saturation = 1 - min(rgb[0], rgb[1], rgb[2])/value
		}
		newSaturation := clip(saturation*c[0] + c[1])
		for k, v := range rgb {
			switch {
			case saturation > 0:
				rgb[k] = value - (value-v)*newSaturation/saturation
			case k > 0: // grey has hue 0, which is red
				rgb[k] = value * (1 - newSaturation)
			}
		}
	}
	return img, nil
}

// contrast scales each channel towards its mean.
func contrast(img floatImage, severityIndex int, _ *generator) (floatImage, error) {
	factor := [...]float64{.4, .3, .2, .1, .05, .75, .5, .4, .3, .15}[severityIndex]
	var mean [3]float64
	for i, v := range img.v {
		mean[i%3] += v / float64(len(img.v)/3)
	}
	for i, v := range img.v {
		img.v[i] = (v-mean[i%3])*factor + mean[i%3]
	}
	return img, nil
}
