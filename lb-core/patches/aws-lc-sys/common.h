// The header with which nearly every source of libssl begins. `build.rs` precompiles it.

#include "internal.h"
