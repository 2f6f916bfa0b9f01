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

// ErrDamaged is wrapped, together with data.ErrData, by errors about an open pack that was
// truncated or does not match its checksums.
var ErrDamaged = badinput.New("damaged")

// Check verifies the checksums of the records ids, skipping those that have already passed. It also
// checks the file's size, because reading a truncated mapping crashes the process. After one error,
// every check of the pack fails.
func (p *Pack) Check(ids []int32) error { return p.checkRecords(ids, false) }

// Recheck is like Check but skips no record. Call it after reading the records, because the mapping
// reflects later changes to the file.
func (p *Pack) Recheck(ids []int32) error { return p.checkRecords(ids, true) }

// CheckAll rechecks every record. Unlike Verify, it does not compute the pack's hash.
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
	p.allChecked.Store(true)
	return nil
}

// Checked reports whether CheckAll has succeeded once.
func (p *Pack) Checked() bool { return p.allChecked.Load() }

// Damage returns the error of the first check that failed, or nil.
func (p *Pack) Damage() error {
	if err := p.damage.Load(); err != nil {
		return *err
	}
	return nil
}

// checkRecords implements Check and Recheck. It converts a memory fault in the mapping to an error.
// It marks good records in the bitmap p.checked, and saves the first error for Damage.
func (p *Pack) checkRecords(ids []int32, recheck bool) (err error) {
	if err := p.Damage(); err != nil {
		return err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if fault := recover(); fault != nil {
			if _, isAccess := fault.(interface{ Addr() uintptr }); !isAccess {
				panic(fault)
			}
			err = p.damageError("it was truncated, or the disk cannot read it")
		}
		if err != nil {
			first := err
			p.damage.CompareAndSwap(nil, &first)
		}
	}()
	if info, err := p.file.Stat(); err == nil && info.Size() < p.Size() {
		return p.damageError(fmt.Sprintf("it was truncated from %d to %d bytes", p.Size(), info.Size()))
	}
	for _, id := range ids {
		p.mustBeInRange(int(id))
		word, bit := &p.checked[id/32], uint32(1)<<(id%32)
		if word.Load()&bit != 0 && !recheck {
			continue
		}
		if err := p.checkRecord(int(id)); err != nil {
			return err
		}
		word.Or(bit)
	}
	return nil
}

// checkRecord verifies the checksum and the label of record i.
func (p *Pack) checkRecord(i int) error {
	fail := func(reason string) error {
		return p.damageError(fmt.Sprintf("record %d (%s) %s", i, p.Name(i), reason))
	}
	name, err := p.nameBytes(i)
	if err != nil {
		return fail(err.Error())
	}
	label := p.Label(i)
	want := binary.LittleEndian.Uint32(p.section(p.h.sums)[4*i:])
	if got := recordSum(int32(label), name, p.storedBytes(i)); got != want {
		return fail(fmt.Sprintf("has checksum %08x, not %08x", got, want))
	}
	if label < -1 || label >= len(p.classes) { // -1 marks an image without a label
		return fail(fmt.Sprintf("has label %d of %d classes", label, len(p.classes)))
	}
	return nil
}

func (p *Pack) damageError(reason string) error {
	return data.Errorf("pack %s is %w: %s; rebuild the pack with `mp data pack`", p.path, ErrDamaged, reason)
}
