package result

import (
	"reflect"
	"runtime"
	"strconv"
	"testing"

	"mp/internal/chart"
)

func TestConfusionTable(t *testing.T) {
	cells := CountCells([][2]int{{1, 0}, {0, 0}, {1, 0}})
	if got, want := ConfusionTable([]string{"a", "b"}, cells),
		[][]string{{"class", "a", "b"}, {"a", "1", "0"}, {"b", "2", "0"}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A dense matrix of the most classes that a data set may have would take 80 GB.
func TestConfusionOfManyClasses(t *testing.T) {
	const classes = 100_000
	e, pairs := Evaluation{}, [][2]int{{7, 7}}
	for i := range classes {
		e.Classes, pairs = append(e.Classes, strconv.Itoa(i)), append(pairs, [2]int{i, i * 3 % classes})
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	e.Cells = CountCells(pairs)
	rows, recall := ConfusionTable(e.Classes, e.Cells), e.Recall()
	_, err := chart.PNG(ConfusionChart(e.Classes, e.Cells), 1)
	runtime.ReadMemStats(&after)
	validTable := len(rows) == 1+len(pairs) && reflect.DeepEqual(rows[2], []string{"1", "3", "1"})
	validRecall := recall[0] == 100 && recall[1] == 0 && recall[7] == 50
	if err != nil || !validTable || !validRecall {
		t.Errorf("%d rows, the second %v; recall %v; %v", len(rows), rows[2], recall[:8], err)
	}
	if mb := (after.TotalAlloc - before.TotalAlloc) >> 20; mb > 1000 {
		t.Errorf("allocated %d MB", mb)
	}
}
