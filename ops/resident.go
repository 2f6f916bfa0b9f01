package ops

// #include "csrc/ops.h"
import "C"

import (
	"context"
	"crypto/sha256"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"
)

// RecordsKey identifies the records of a pack by their content. The zero value identifies none.
type RecordsKey = [sha256.Size]byte

// residentRecords is a copy of records on a GPU. Its fields belong to the device's thread.
type residentRecords struct {
	records torch.Tensor // uint8
	users   int
}

// Keep copies records to a GPU under the hash of their content, unless they would take more than half of its free memory, and reports
// whether they are there. If so, call Scope.FreeResident once. On a CPU it does nothing.
func (d *Device) Keep(ctx context.Context, key RecordsKey, records []byte) (kept bool, err error) {
	if d.IsCPU() || len(records) == 0 {
		return false, nil
	}
	err = d.Do(ctx, func(s *Scope) error {
		if r, ok := d.residents.Load(key); ok {
			r.(*residentRecords).users++
			kept = true
			return nil
		}
		var message [C.MP_ERR]C.char
		var memory [4]C.int64_t
		if err := check(C.mp_cuda_memory(C.int(d.config.GPU), &memory[0], &message[0]), "memory of "+d.String(), &message); err != nil {
			return err
		}
		if int64(len(records)) > int64(memory[2])/2 {
			return nil
		}
		there := s.ToDevice(s.Wrap(records, Uint8, false, int64(len(records))))
		if err := s.Err(); err != nil {
			return fmt.Errorf("keep %d bytes of images on %s: %w", len(records), d, err)
		}
		d.residents.Store(key, &residentRecords{records: s.Release(there), users: 1})
		kept = true
		return nil
	})
	return kept, err
}

// Kept reports whether Keep has put these records on the device. Safe for concurrent use.
func (d *Device) Kept(key RecordsKey) bool {
	_, ok := d.residents.Load(key)
	return ok
}

// FreeResident undoes one Keep, and frees the records after the last. No graph that reads them may be replayed afterwards.
func (s *Scope) FreeResident(key RecordsKey) {
	found, ok := s.device.residents.Load(key)
	if !ok {
		return
	}
	r := found.(*residentRecords)
	if r.users--; r.users == 0 {
		s.device.residents.Delete(key)
		Free(r.records)
	}
}

// Resident returns records that the device keeps, as uint8. The scope does not own them.
func (s *Scope) Resident(key RecordsKey) torch.Tensor {
	r, ok := s.device.residents.Load(key)
	if !ok {
		s.Fail(fmt.Errorf("the images with hash %.6x are not on %s", key, s.device))
		return torch.Tensor{}
	}
	return r.(*residentRecords).records
}

// freeResidents is called on the device's thread.
func (d *Device) freeResidents() {
	for _, r := range d.residents.Range {
		Free(r.(*residentRecords).records)
	}
	d.residents.Clear()
}
