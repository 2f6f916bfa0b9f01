package imagenet

import "testing"

func TestDetection(t *testing.T) {
	for name, c := range map[string]struct{ got, want bool }{
		"subset":          {AreClasses(IDs()[:10]), true},
		"English names":   {AreClasses(Names()), true},
		"a few names":     {AreClasses(Names()[:10]), false},
		"digits":          {AreClasses([]string{"0", "1"}), false},
		"no classes":      {AreClasses(nil), false},
		"validation file": {IsImagePath("val/ILSVRC2012_val_00000001.JPEG"), true},
		"training file":   {IsImagePath("n01440764_18.JPEG"), true},
		"class folder":    {IsImagePath("val/n01440764/1.jpg"), true},
		"home folder":     {IsImagePath("/home/n01234567/photos/1.jpg"), false},
		"dated scan":      {IsImagePath("scan20240101_1.jpg"), false},
	} {
		t.Run(name, func(t *testing.T) {
			if c.got != c.want {
				t.Errorf("got %t, want %t", c.got, c.want)
			}
		})
	}
}
