// The version of libtorch.
#pragma once

#ifdef __cplusplus
extern "C" {
#endif

// Returns the version of the loaded library, which may differ from that of the headers, or "" if it records none. The string is borrowed.
const char *mp_libtorch_version(void);

#ifdef __cplusplus
}
#endif
