package corruption

// brightness adds to the value of hue, saturation and value: the colours keep their ratios.
func brightness(p picture, level int, _ *stream) (picture, error) {
	more := [...]float64{.1, .2, .3, .4, .5, .05, .1, .15, .2, .3}[level]
	for i := 0; i < len(p.v); i += 3 {
		c := p.v[i : i+3]
		value := max(c[0], c[1], c[2])
		for k, v := range c {
			if value == 0 {
				c[k] = more
			} else {
				c[k] = v / value * clip(value+more)
			}
		}
	}
	return p, nil
}

// saturate changes the saturation of hue, saturation and value.
func saturate(p picture, level int, _ *stream) (picture, error) {
	c := [...][2]float64{{.3, 0}, {.1, 0}, {2, 0}, {5, .1}, {20, .2}, {.3, 0}, {.1, 0}, {1.5, 0}, {2, .1}, {2.5, .2}}[level]
	for i := 0; i < len(p.v); i += 3 {
		rgb := p.v[i : i+3]
		value := max(rgb[0], rgb[1], rgb[2])
		saturation := 0.
		if value > 0 {
			saturation = 1 - min(rgb[0], rgb[1], rgb[2])/value
		}
		more := clip(saturation*c[0] + c[1])
		for k, v := range rgb {
			switch {
			case saturation > 0:
				rgb[k] = value - (value-v)*more/saturation
			case k > 0: // grey has the hue of red
				rgb[k] = value * (1 - more)
			}
		}
	}
	return p, nil
}

func contrast(p picture, level int, _ *stream) (picture, error) {
	less := [...]float64{.4, .3, .2, .1, .05, .75, .5, .4, .3, .15}[level]
	var mean [3]float64
	for i, v := range p.v {
		mean[i%3] += v / float64(len(p.v)/3)
	}
	for i, v := range p.v {
		p.v[i] = (v-mean[i%3])*less + mean[i%3]
	}
	return p, nil
}
