package membership

import (
	"cmp"
	"fmt"
)

// applyJoin adds a worker, whose ID is the entry's raft index. It returns a refusal if the worker
// is incompatible or its device is in use.
func (a *applier) applyJoin(j *Join) Result {
	if len(a.Workers) >= maxWorkers {
		return failf("the limit of %d workers is reached: %w", len(a.Workers), ErrState)
	}
	h := j.Hello
	for _, field := range []*string{
		&h.Version, &h.Host, &h.Machine, &h.Device, &h.DeviceUUID, &h.Address, &h.Name, &h.Arithmetic, &h.Processor,
		&h.CuDNN, &h.CuBLAS, &h.Data.TrainSHA256, &h.Data.ValSHA256, &h.Data.ExtraSHA256, &h.Data.Directory,
	} {
		*field = truncate(*field, maxName)
	}
	if r := cmp.Or(h.checkComplete(), a.replayRefusal(h)); r != nil {
		return Result{Refusal: r, Err: fmt.Errorf("%s: %w", r.Text, ErrRefused)}
	}
	if w := a.deviceOwner(h); w != nil {
		r := deviceInUse(w, h)
		return Result{Refusal: r, Err: fmt.Errorf("%s: %w", r.Text, ErrRefused)}
	}

	w := &Worker{ID: a.Index, Hello: h, Joined: a.time}
	a.Workers = append(a.Workers, w)
	a.workersVersion++
	text := w.displayName() + " joined"
	if h.Previous != 0 {
		text += fmt.Sprintf(" again (previously worker %d)", h.Previous)
	}
	a.emit(Event{Topic: TopicJoin, Worker: w.ID, Text: text})
	return Result{Worker: w.ID, Events: a.events}
}

// checkComplete returns a refusal if a worker's Hello is incomplete, or nil.
func (h *Hello) checkComplete() *Refusal {
	if h.Machine != "" && h.Device != "" && h.Address != "" {
		return nil
	}
	text := fmt.Sprintf("a worker on host %s has an empty machine ID, device or address (%q, %q, %q)", h.Host, h.Machine, h.Device, h.Address)
	return &Refusal{Kind: RefuseConfiguration, Text: truncate(text, maxText), Advice: "this is a bug in the worker; please report it"}
}

// describeDifference describes the first difference between two datasets, or returns "". Unknown
// (zero) fields are not compared.
func (d Dataset) describeDifference(other Dataset) string {
	number := func(what string, a, b uint32) string {
		if a != 0 && b != 0 && a != b {
			return fmt.Sprintf("%d %s instead of %d", b, what, a)
		}
		return ""
	}
	hash := func(what, a, b string) string {
		if a != "" && b != "" && a != b {
			return fmt.Sprintf("%s have SHA-256 %.12s instead of %.12s", what, b, a)
		}
		return ""
	}
	for _, s := range []string{
		number("classes", d.Classes, other.Classes),
		number("training images", d.TrainImages, other.TrainImages),
		number("validation images", d.ValImages, other.ValImages),
		hash("training images", d.TrainSHA256, other.TrainSHA256),
		hash("validation images", d.ValSHA256, other.ValSHA256),
		hash("extra images", d.ExtraSHA256, other.ExtraSHA256),
	} {
		if s != "" {
			return s
		}
	}
	return ""
}

// deviceOwner returns the worker that already has h's device, or nil.
func (s *State) deviceOwner(h Hello) *Worker {
	for _, w := range s.Workers {
		if w.Hello.deviceKey() == h.deviceKey() {
			return w
		}
	}
	return nil
}

// isSameProcess reports whether a Hello for w's device was sent by w's own process.
func (w *Worker) isSameProcess(h Hello) bool {
	return h.PID == w.Hello.PID && h.Address == w.Hello.Address
}

// deviceInUse returns the refusal for a second Hello for w's device. w itself sends one if its
// connection broke before it received the reply to its first.
func deviceInUse(w *Worker, h Hello) *Refusal {
	if w.isSameProcess(h) {
		return &Refusal{
			Kind:   RefuseFenced,
			Text:   fmt.Sprintf("%s (process %d at %s) still has a session", w.shortName(), h.PID, h.Address),
			Advice: "retry shortly",
		}
	}
	return &Refusal{
		Kind:   RefuseConfiguration,
		Text:   fmt.Sprintf("%s on host %s is in use by %s (process %d)", w.Hello.Device, w.Hello.Host, w.shortName(), w.Hello.PID),
		Advice: "choose another device, or stop the worker that is using it",
	}
}
