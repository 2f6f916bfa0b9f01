package ops

/*
#cgo LDFLAGS: -ldl
#include <dlfcn.h>
#include <stdlib.h>

typedef struct { char name[128], place[32]; unsigned char uuid[16]; int major, minor, processors; size_t memory; } mp_gpu;

enum { no_function = 500 }; // what the driver itself calls it

// ASK calls a function of the driver by its name.
#define ASK(driver, name, types, ...)                       \
  int (*f) types = (int (*) types)dlsym(driver, name);      \
  return f ? f(__VA_ARGS__) : no_function;

static int version(void *driver, int *to) { ASK(driver, "cuDriverGetVersion", (int *), to) }
static int init(void *driver) { ASK(driver, "cuInit", (unsigned), 0) }
static int count(void *driver, int *to) { ASK(driver, "cuDeviceGetCount", (int *), to) }
static int get(void *driver, int i, int *device) { ASK(driver, "cuDeviceGet", (int *, int), device, i) }
static int name(void *driver, int device, mp_gpu *g) { ASK(driver, "cuDeviceGetName", (char *, int, int), g->name, sizeof g->name, device) }
static int place(void *driver, int device, mp_gpu *g) { ASK(driver, "cuDeviceGetPCIBusId", (char *, int, int), g->place, sizeof g->place, device) }
// The second version tells the MIG instances of a GPU apart.
static int uuid(void *driver, int device, mp_gpu *g) { ASK(driver, "cuDeviceGetUuid_v2", (unsigned char *, int), g->uuid, device) }
static int memory(void *driver, int device, mp_gpu *g) { ASK(driver, "cuDeviceTotalMem_v2", (size_t *, int), &g->memory, device) }
static int attribute(void *driver, int device, int which, int *to) { ASK(driver, "cuDeviceGetAttribute", (int *, int, int), to, which, device) }

static int describe(void *driver, int i, mp_gpu *g) {
  enum { processors = 16, major = 75, minor = 76 };
  int device, failed;
  if ((failed = get(driver, i, &device)) || (failed = name(driver, device, g)) || (failed = place(driver, device, g)) || (failed = memory(driver, device, g)) ||
      (failed = uuid(driver, device, g)) || (failed = attribute(driver, device, major, &g->major)) || (failed = attribute(driver, device, processors, &g->processors)))
    return failed;
  return attribute(driver, device, minor, &g->minor);
}

static const char *explain(void *driver, int status) {
  int (*f)(int, const char **) = (int (*)(int, const char **))dlsym(driver, "cuGetErrorString");
  const char *text = 0;
  return f && !f(status, &text) && text ? text : "unknown error";
}
*/
import "C"

import (
	"errors"
	"fmt"
	"unsafe"

	"mp/ops/nvml"
)

const (
	cudaOfLibtorch = 13  // the major version of CUDA that libtorch is made for
	noDevice       = 100 // the driver's CUDA_ERROR_NO_DEVICE
)

// Driver is what NVIDIA's driver offers this process.
type Driver struct {
	CUDA string // the newest version of CUDA that it runs, such as 13.0
	GPUs []GPU  // at least one, in the order of their numbers
}

// GPU is one that this process may use.
type GPU struct {
	Name            string
	Place           string // on the bus, such as 0000:17:00.0
	Major, Minor    int    // compute capability
	Multiprocessors int
	Memory          int64  // bytes
	UUID            string // as nvidia-smi -L prints it
}

// AskDriver lists the GPUs that this process, and those that it starts, may use: CUDA_VISIBLE_DEVICES and CUDA_DEVICE_ORDER
// count as they are at the first call. The error wraps ErrNoGPU where there is none, and another one where the driver
// cannot use what is there. It needs no libtorch and takes nothing of a GPU: the driver is initialised, without a context.
func AskDriver() (Driver, error) { return askDriver("libcuda.so.1") }

func askDriver(path string) (Driver, error) {
	p := C.CString(path)
	defer C.free(unsafe.Pointer(p))
	driver := C.dlopen(p, C.RTLD_LAZY|C.RTLD_LOCAL) // stays: libtorch uses the same one
	if driver == nil {
		return Driver{}, &Trouble{Text: "this machine has no NVIDIA driver", Is: ErrNoGPU}
	}
	var version C.int
	if status := C.version(driver, &version); status != 0 {
		return Driver{}, initTrouble(C.GoString(C.explain(driver, status)))
	}
	d := Driver{CUDA: fmt.Sprintf("%d.%d", version/1000, version%1000/10)}
	var n C.int
	status := C.init(driver)
	if status == 0 {
		status = C.count(driver, &n)
	}
	switch {
	case status == noDevice || status == 0 && n == 0:
		return d, noGPU()
	case version/1000 < cudaOfLibtorch: // after the count: without a GPU an old driver harms nobody
		return d, &Trouble{fmt.Sprintf("NVIDIA's driver is too old: it runs CUDA %s, and libtorch needs CUDA %d", d.CUDA, cudaOfLibtorch), ErrNoDevice, updateDriver()}
	case status != 0:
		return d, initTrouble(C.GoString(C.explain(driver, status)))
	}
	all := make([]GPU, n)
	for i := range all {
		var g C.mp_gpu
		if status := C.describe(driver, C.int(i), &g); status != 0 {
			return d, initTrouble(fmt.Sprintf("GPU %d: %s", i, C.GoString(C.explain(driver, status))))
		}
		u := C.GoBytes(unsafe.Pointer(&g.uuid[0]), C.int(len(g.uuid)))
		uuid := fmt.Sprintf("GPU-%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:])
		all[i] = GPU{C.GoString(&g.name[0]), C.GoString(&g.place[0]), int(g.major), int(g.minor), int(g.processors), int64(g.memory), uuid}
	}
	d.GPUs = all
	return d, nil
}

// noGPU says why the driver offers none: its management library counts those that CUDA_VISIBLE_DEVICES hides too.
func noGPU() error {
	if library, err := nvml.Open(); err == nil {
		if all, err := library.Devices(); err == nil && len(all) > 0 {
			return &Trouble{"CUDA_VISIBLE_DEVICES hides all GPUs of this machine", ErrNoGPU, "to use them, unset it or name some: `nvidia-smi -L` lists them"}
		}
	}
	return &Trouble{Text: "the NVIDIA driver reports no devices", Is: ErrNoGPU}
}

// initTrouble is the error of a driver that is there and does not work.
func initTrouble(text string) error {
	err := diagnose("the NVIDIA driver failed to initialise: " + text)
	if _, known := errors.AsType[*Trouble](err); known {
		return err
	}
	return &Trouble{err.Error(), ErrDevice, "see whether `nvidia-smi` works; if not, restart the machine or install the driver again"}
}
