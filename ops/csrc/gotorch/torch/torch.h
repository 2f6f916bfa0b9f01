// Hides libtorch's header of this name, which includes every module and data loader of the C++ frontend.
// gotorch.cc includes the parts that gotorch uses.
#pragma once
