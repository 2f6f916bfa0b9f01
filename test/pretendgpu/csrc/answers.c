// Functions of cuBLAS and cuDNN that must answer more than "done", so that libtorch goes on. Nothing is computed here.
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

static int make(void **handle) { return *handle = (void *)8, 0; }
static int zero(size_t *bytes) { return *bytes = 0; }

int cublasCreate_v2(void **handle) { return make(handle); }
int cublasGetMathMode(void *handle, int *mode) { return (void)handle, *mode = 0; }
int cublasGetPointerMode_v2(void *handle, int *mode) { return (void)handle, *mode = 0; }
size_t cublasLtGetVersion(void) { return 130100; }
int cublasLtMatmulDescCreate(void **handle) { return make(handle); }
int cublasLtMatmulPreferenceCreate(void **handle) { return make(handle); }
int cublasLtMatrixLayoutCreate(void **handle) { return make(handle); }
int cublasLtMatmulAlgoGetHeuristic(void *l, void *operation, void *a, void *b, void *c, void *d, void *preference, int most, void *results, int *found) {
  (void)l, (void)operation, (void)a, (void)b, (void)c, (void)d, (void)preference, (void)most, (void)results;
  return *found = 1, 0;
}

size_t cudnnGetVersion(void) { return getenv("PRETEND_CUDNN") ? (size_t)atoi(getenv("PRETEND_CUDNN")) : 91900; }
size_t cudnnGetCudartVersion(void) { return 13000; }
const char *cudnnGetErrorString(int error) { return (void)error, "pretend cuDNN"; }
int cudnnCreate(void **handle) { return make(handle); }
int cudnnCreateTensorDescriptor(void **handle) { return make(handle); }
int cudnnCreateFilterDescriptor(void **handle) { return make(handle); }
int cudnnCreateConvolutionDescriptor(void **handle) { return make(handle); }
int cudnnCreateActivationDescriptor(void **handle) { return make(handle); }

// The first algorithm, as a success and deterministic.
static int algorithm(int *found, int *results) {
  for (int i = 0; i < 12; i++) results[i] = 0;
  return results[0] = results[6] = *found = 1, 0;
}
#define ALGORITHM(name) \
  int name(void *h, void *a, void *b, void *c, void *d, int most, int *found, int *results) { return (void)h, (void)a, (void)b, (void)c, (void)d, (void)most, algorithm(found, results); }
ALGORITHM(cudnnGetConvolutionForwardAlgorithm_v7)
ALGORITHM(cudnnGetConvolutionBackwardDataAlgorithm_v7)
ALGORITHM(cudnnGetConvolutionBackwardFilterAlgorithm_v7)
#define WORKSPACE(name) \
  int name(void *h, void *a, void *b, void *c, void *d, int algorithm, size_t *bytes) { return (void)h, (void)a, (void)b, (void)c, (void)d, (void)algorithm, zero(bytes); }
WORKSPACE(cudnnGetConvolutionForwardWorkspaceSize)
WORKSPACE(cudnnGetConvolutionBackwardDataWorkspaceSize)
WORKSPACE(cudnnGetConvolutionBackwardFilterWorkspaceSize)

// Of cuDNN's graphs: one engine fits each, without notes on what it does, and needs no memory.
int cudnnBackendCreateDescriptor(int type, void **descriptor) { return (void)type, make(descriptor); }
int cudnnBackendGetAttribute(void *descriptor, int name, int type, int64_t most, int64_t *count, void *values) {
  enum { results = 202, engine = 300, workspace_of_engine = 303, workspace = 402 }; // CUDNN_ATTR_...
  (void)descriptor, (void)type;
  const int is_size = name == workspace || name == workspace_of_engine;
  if (is_size && most > 0) *(int64_t *)values = 0;
  if (count) *count = is_size || name == results || name == engine;
  return 0;
}

int cudnnGetBatchNormalizationForwardTrainingExWorkspaceSize(void *h, int mode, int o, void *x, void *z, void *y, void *s, void *a, size_t *bytes) {
  return (void)h, (void)mode, (void)o, (void)x, (void)z, (void)y, (void)s, (void)a, zero(bytes);
}
int cudnnGetBatchNormalizationBackwardExWorkspaceSize(void *h, int mode, int o, void *x, void *y, void *dy, void *dz, void *dx, void *s, void *a, size_t *bytes) {
  return (void)h, (void)mode, (void)o, (void)x, (void)y, (void)dy, (void)dz, (void)dx, (void)s, (void)a, zero(bytes);
}
int cudnnGetBatchNormalizationTrainingExReserveSpaceSize(void *h, int mode, int o, void *a, void *x, size_t *bytes) {
  return (void)h, (void)mode, (void)o, (void)a, (void)x, zero(bytes);
}
