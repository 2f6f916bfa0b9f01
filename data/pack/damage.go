package pack

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime/debug"

	"mp/data"
	"mp/internal/badinput"
)

// ErrDamaged is wrapped, with data.ErrData, by the errors of an open pack whose file does not match its checksums or was truncated.
var ErrDamaged = badinput.New("damaged")

// Check verifies those of the images ids that no check has found good before, and that the file still has its size: reading a truncated
// mapping would crash the process. After one error, every check of the pack fails.
func (p *Pack) Check(ids []int32) error { return p.checkRecords(ids, false) }

// Recheck is Check of all of ids. The mapping shows later changes of the file, so call it after the images were read.
func (p *Pack) Recheck(ids []int32) error { return p.checkRecords(ids, true) }

// CheckAll is Recheck of every image. Unlike Verify, it does not compute the pack's hash.
func (p *Pack) CheckAll(ctx context.Context) error {
	ids := make([]int32, 0, 256)
	for next := 0; next < p.Len(); ids = ids[:0] {
		for ; next < p.Len() && len(ids) < cap(ids); next++ {
			ids = append(ids, int32(next))
		}
		if err := errors.Join(ctx.Err(), p.Recheck(ids)); err != nil {
			return err
		}
	}
	p.complete.Store(true)
	return nil
}

// Checked reports whether CheckAll has succeeded once.
func (p *Pack) Checked() bool { return p.complete.Load() }

// Damage returns the error of the first check that failed, or nil.
func (p *Pack) Damage() error {
	if err := p.damage.Load(); err != nil {
		return *err
	}
	return nil
}

func (p *Pack) checkRecords(ids []int32, again bool) (err error) {
	if err := p.Damage(); err != nil {
		return err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if fault := recover(); fault != nil {
			if _, isAccess := fault.(interface{ Addr() uintptr }); !isAccess {
				panic(fault)
			}
			err = p.damaged("it was truncated, or the disk cannot read it")
		}
		if err != nil {
			first := err
			p.damage.CompareAndSwap(nil, &first)
		}
	}()
	if info, err := p.file.Stat(); err == nil && info.Size() < p.Size() {
		return p.damaged(fmt.Sprintf("it was truncated from %d to %d bytes", p.Size(), info.Size()))
	}
	for _, id := range ids {
		p.mustHold(int(id))
		word, bit := &p.checked[id/32], uint32(1)<<(id%32)
		if word.Load()&bit != 0 && !again {
			continue
		}
		if err := p.checkRecord(int(id)); err != nil {
			return err
		}
		word.Or(bit)
	}
	return nil
}

func (p *Pack) checkRecord(i int) error {
	fail := func(why string) error { return p.damaged(fmt.Sprintf("record %d (%s) %s", i, p.Name(i), why)) }
	name, err := p.name(i)
	if err != nil {
		return fail(err.Error())
	}
	label := p.Label(i)
	want := binary.LittleEndian.Uint32(p.section(p.h.sums)[4*i:])
	if got := recordSum(int32(label), name, p.stored(i)); got != want {
		return fail(fmt.Sprintf("has checksum %08x, not %08x", got, want))
	}
	if label < -1 || label >= len(p.classes) {
		return fail(fmt.Sprintf("has label %d of %d classes", label, len(p.classes)))
	}
	return nil
}

func (p *Pack) damaged(why string) error {
	return data.Errorf("pack %s is %w: %s; rebuild the pack with `mp data pack`", p.path, ErrDamaged, why)
}
