package cmd

import (
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"testing"
	"time"
)

func TestOnlyARepeatedInterruptKills(t *testing.T) {
	const variable = "MPTEST_REPEATED_SIGNAL"
	if number, err := strconv.Atoi(os.Getenv(variable)); err == nil {
		repeatSignal(t, syscall.Signal(number))
		return
	}
	t.Parallel()

	// Tests in the background ignore interrupts, and so would their children, unless the signal is caught.
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	for sent, want := range map[syscall.Signal]string{syscall.SIGTERM: "exit status 0", syscall.SIGINT: "signal: interrupt"} {
		t.Run(sent.String(), func(t *testing.T) {
			child := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^TestOnlyARepeatedInterruptKills$")
			child.Env = append(os.Environ(), variable+"="+strconv.Itoa(int(sent)))
			output, _ := child.CombinedOutput()
			if got := child.ProcessState.String(); got != want {
				t.Errorf("got %s, want %s: %s", got, want, output)
			}
		})
	}
}

// repeatSignal signals this process until well after the grace period.
func repeatSignal(t *testing.T, sent syscall.Signal) {
	shutdown, stop := notifyShutdown(t.Context())
	defer stop()

	repetitions := 6
	if sent == syscall.SIGINT {
		repetitions = 120 // enough for a busy machine
	}
	for range repetitions {
		if err := syscall.Kill(os.Getpid(), sent); err != nil {
			t.Fatal(err)
		}
		<-shutdown.Done()
		time.Sleep(signalGracePeriod / 4)
	}
}
