package metrics_test

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"mp/run/metrics"
	"mp/test/testutil"
)

// readFrames returns what draw shows on one line of a terminal, after each time that it erases the line.
func readFrames(t *testing.T, draw func(terminal *os.File, resize func(columns uint16))) []string {
	t.Helper()
	terminal, screen := testutil.OpenTerminal(t)
	synctest.Test(t, func(t *testing.T) {
		draw(terminal, func(columns uint16) {
			if err := unix.IoctlSetWinsize(int(terminal.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}); err != nil {
				t.Fatal(err)
			}
		})
	})
	fmt.Fprintln(terminal)

	text, err := bufio.NewReader(screen).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSuffix(text, "\r\n"), "\r\x1b[K")[1:]
}

func TestProgressFollowsTheTerminalsWidth(t *testing.T) {
	frames := readFrames(t, func(terminal *os.File, resize func(uint16)) {
		resize(80)
		p := metrics.NewByteProgress(terminal, "download timm/resnet18.a1_in1k/model.safetensors", 45<<20)
		time.Sleep(4 * time.Second)
		p.Add(12 << 20)
		p.Add(0) // too early for another frame

		resize(40)
		time.Sleep(time.Second)
		p.Add(3 << 20)
		p.Finish()
	})

	want := `download ti...model.safetensors   0% [>          ] 0 B/47 MB
download ti...model.safetensors  26% [==>        ] 13/47 MB, 11s left, 3.1 MB/s
down...etensors  33% [=>  ] 16/47 MB
download timm/resnet18.a1_in1k/model.safetensors: 16 MB in 5.0s, 3.1 MB/s`
	if got := strings.Join(frames, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestConsoleEstimatesFromTheStepsSinceResuming(t *testing.T) {
	frames := readFrames(t, func(terminal *os.File, resize func(uint16)) {
		resize(60)
		c := metrics.NewConsole(metrics.ConsoleConfig{Out: terminal, Terminal: true})
		for _, done := range []int64{80, 90, 100} {
			c.Emit(metrics.Event{Kind: metrics.KindProgress, Progress: &metrics.TaskProgress{Title: "train", Done: done, Total: 100}})
			time.Sleep(5 * time.Second)
		}
	})

	want := `train  80% [=================>    ] 80/100
train  90% [===================>  ] 90/100, 5.0s left
`
	if got := strings.Join(frames, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
