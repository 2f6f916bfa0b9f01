// Detects a GPU that this process can no longer use.
#pragma once

#ifdef __cplusplus
extern "C" {
#endif

// Returns CUDA's description of the error with which a trivial call on this GPU fails, or null. It does not wait for the GPU, and any thread
// may call it, even during a capture.
const char *mp_cuda_probe(int gpu);

// Makes std::terminate call handler with the exception's message, which may be empty. If that returns, the process aborts as usual.
void mp_on_terminate(void (*handler)(char *message));

#ifdef __cplusplus
}
#endif
