package localcluster

import (
	"errors"
	"time"

	"mp/run/metrics"
)

// errWorkersExited is wrapped by the error of a run whose workers have all exited and are not restarted.
var errWorkersExited = errors.New("all workers have exited")

// logCrash appends cause to the log of the run in dir. The coordinator, which must have closed the log, does not
// know why worker processes exit.
func logCrash(dir string, cause error) error {
	log, err := metrics.NewJSONL(dir)
	if err != nil {
		return err
	}
	log.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindMessage, Message: &metrics.Message{
		Topic: metrics.TopicCrash, Text: cause.Error(), Warning: true}})
	return log.Close()
}
