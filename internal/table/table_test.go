package table

import "testing"

func TestAlign(t *testing.T) {
	rows := [][]string{{"name", "steps", "note"}, {"é", "1,234", ""}, {"longer", "5", "late"}, {"", "", ""}, {"short row"}}
	want := "" +
		"  name       steps  note\n" +
		"  é          1,234\n" +
		"  longer         5  late\n" +
		"\n" +
		"  short row\n"
	if got := Align("  ", rows, false, true); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got := Align("", nil); got != "" {
		t.Errorf("no rows: got %q", got)
	}
}

func TestAlignUsesDisplayWidth(t *testing.T) {
	got := Align("", [][]string{{"class", "top-1"}, {"大熊猫", "91.0"}, {"猫", "8.5"}, {"cafe\u0301", "70.0"}}, false, true)
	want := "" +
		"class   top-1\n" +
		"大熊猫   91.0\n" +
		"猫        8.5\n" +
		"cafe\u0301     70.0\n"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestCSVEscapesFormulas(t *testing.T) {
	got := string(CSV([][]string{{"=1+1", "-2", "-abbey", "@home"}, {"a, b", "abbey", "", "1e-3"}}))
	if want := "'=1+1,-2,'-abbey,'@home\n\"a, b\",abbey,,1e-3\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOnlyFormulasAreEscaped(t *testing.T) {
	for prefix, names := range map[string][]string{
		"'": {"=1+1", "-inf", "+Inf", "-0x1p2", "@a"},
		"":  {"0", "-1", "00014", "20-29", "1e5", "TRUE", "MARCH1", "cat"},
	} {
		for _, name := range names {
			if got, want := string(CSV([][]string{{name}})), prefix+name+"\n"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}
}
