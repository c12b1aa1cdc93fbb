//! Makes a primitive that returns at once a C function of Lua.
//!
//! mlua would register a reference for each string among the arguments and results, which costs more than most
//! primitives do. It also raises errors as userdata, whereas scripts expect strings. These functions read their arguments
//! from Lua's stack, and raise errors through the prelude's `raise_for_primitive`.

use super::{push_plain, with_frame};
use crate::host::{Args, Outcome};
use crate::value::{Datum, Scalar, Text};
use mlua::ffi::{self, lua_State};
use mlua::{Function, IntoLua, LightUserData, Lua, Table, Value, WeakLua};
use parking_lot::Mutex;
use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::{ptr, slice};

/// The upvalue that points to the [`Primitive`].
const PRIMITIVE: c_int = 1;
/// The upvalue that holds the prelude's `exports`.
const EXPORTS: c_int = 2;
/// The upvalue of a method that counts its bound arguments, which are the upvalues after it.
const BOUND_COUNT: c_int = 3;

/// Number of stack slots that mlua may need to push or pop a value.
const TRANSFER_SLOTS: c_int = 4;

type Body = dyn Fn(&Args) -> Outcome + Send + Sync;

struct Primitive {
    lua: WeakLua,
    body: Box<Body>,
    /// The latest result that was a string. No stack frame may own it while Lua copies it, because a memory error would
    /// skip the destructor. A protected call would cost more than many primitives do.
    last_string: Mutex<Vec<u8>>,
}

/// What remains to be done after a primitive has run. This has no destructor, so a Lua error may skip its owner.
#[derive(Clone, Copy)]
enum Completion {
    /// The result is on the stack.
    Return,
    /// The result is the primitive's `last_string`.
    PushString { start: *const u8, length: usize },
    /// The reason for the failure is on the stack.
    Raise,
}

/// Creates a Lua function that calls `body`.
pub(crate) fn create_primitive(
    lua: &Lua,
    exports: &Table,
    body: impl Fn(&Args) -> Outcome + Send + Sync + 'static,
) -> mlua::Result<Function> {
    let primitive =
        Arc::new(Primitive { lua: lua.weak(), body: Box::new(body), last_string: Mutex::default() });
    let pointer = LightUserData(Arc::as_ptr(&primitive).cast_mut().cast());

    // mlua drops its application data after closing the interpreter, so the pointer outlives every call.
    let mut primitives = lua.remove_app_data::<Vec<Arc<Primitive>>>().unwrap_or_default();
    primitives.push(primitive);
    lua.set_app_data(primitives);

    // SAFETY: `exec_raw` pushes the two upvalues and catches Lua's errors. The closure has no value with a destructor.
    unsafe { lua.exec_raw((pointer, exports), |state| ffi::lua_pushcclosure(state, call_function, EXPORTS)) }
}

/// Creates the prelude's `host.method(primitive, ...)`. Its result calls the primitive with `...` in place of `self`.
pub(crate) fn create_method_binder(lua: &Lua) -> mlua::Result<Function> {
    // SAFETY: only the prelude can reach the function, and passes it a result of `create_primitive`.
    unsafe { lua.create_c_function(bind_method) }
}

unsafe extern "C-unwind" fn bind_method(state: *mut lua_State) -> c_int {
    // SAFETY: the first argument has both upvalues, and Lua gives a C function room for 20 values.
    unsafe {
        let bound = ffi::lua_gettop(state) - 1;
        ffi::lua_getupvalue(state, 1, PRIMITIVE);
        ffi::lua_getupvalue(state, 1, EXPORTS);
        ffi::lua_pushinteger(state, bound.into());
        // Move these three values in front of the bound arguments.
        ffi::lua_rotate(state, 2, BOUND_COUNT);
        ffi::lua_pushcclosure(state, call_method, BOUND_COUNT + bound);
    }
    1
}

unsafe extern "C-unwind" fn call_function(state: *mut lua_State) -> c_int {
    // SAFETY: `create_primitive` has set the upvalues.
    unsafe { call(state, Layout { bound: 0, skipped: 0 }) }
}

unsafe extern "C-unwind" fn call_method(state: *mut lua_State) -> c_int {
    // SAFETY: `bind_method` has set the upvalues.
    unsafe {
        let bound = ffi::lua_tointeger(state, ffi::lua_upvalueindex(BOUND_COUNT)) as c_int;
        call(state, Layout { bound, skipped: 1 })
    }
}

/// Runs the primitive, and returns its one result or raises its error.
///
/// # Safety
///
/// `state` must be running [`call_function`] or [`call_method`], and `layout` must describe that function.
unsafe fn call(state: *mut lua_State, layout: Layout) -> c_int {
    // SAFETY: the caller upholds the contract. A Lua error skips this frame, which has no value with a destructor.
    // Only the next call of the primitive replaces `last_string`. The interpreter is locked, and `lua_pushlstring` runs
    // finalisers only after it has copied the string.
    unsafe {
        match run_primitive(state, layout) {
            Completion::Return => {}
            Completion::PushString { start, length } => {
                ffi::lua_pushlstring(state, start.cast(), length);
            }
            Completion::Raise => {
                ffi::lua_getfield(state, ffi::lua_upvalueindex(EXPORTS), c"raise_for_primitive".as_ptr());
                ffi::lua_insert(state, -2);
                ffi::lua_call(state, 1, 1);
            }
        }
    }
    1
}

/// Runs the primitive without raising a Lua error.
///
/// # Safety
///
/// As for [`call`].
unsafe fn run_primitive(state: *mut lua_State, layout: Layout) -> Completion {
    // SAFETY: the caller upholds the contract, and `create_primitive` keeps the primitive alive.
    let primitive =
        unsafe { &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(PRIMITIVE)).cast::<Primitive>() };
    // Returns `None` if memory is exhausted.
    let run = || -> Result<Option<Completion>, String> {
        // Finalisers also run while the interpreter closes.
        let lua = primitive.lua.try_upgrade().ok_or("Lua state is closing")?;
        // SAFETY: the state is valid.
        let passed = unsafe { ffi::lua_gettop(state) - layout.skipped };
        let args = Args::Stack(Stack { lua, state, layout, count: layout.bound + passed.max(0) });
        match (primitive.body)(&args)? {
            Datum::Bytes(bytes) => {
                let mut string = primitive.last_string.lock();
                *string = bytes;
                Ok(Some(Completion::PushString { start: string.as_ptr(), length: string.len() }))
            }
            datum => {
                // SAFETY: the state is running a C function that has pushed nothing yet.
                let is_pushed = unsafe { push(state, &primitive.lua, datum) };
                Ok(is_pushed.then_some(Completion::Return))
            }
        }
    };

    // A panic must not unwind through the interpreter.
    let is_pushed = match catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(record_panic())) {
        Ok(Some(completion)) => return completion,
        Ok(None) => false,
        // SAFETY: as above.
        Err(reason) => unsafe { push(state, &primitive.lua, Datum::from(reason)) },
    };
    if !is_pushed {
        // SAFETY: as above. For the prelude, `true` stands for exhausted memory.
        unsafe { ffi::lua_pushboolean(state, 1) };
    }
    Completion::Raise
}

/// Fails the request, because a Lua error would only skip the script. Returns that error.
fn record_panic() -> String {
    let reason = "internal error in a function of the Lua API";
    with_frame(|frame| {
        if let Some(exchange) = frame.inputs.exchange() {
            exchange.record_failure(None, reason);
        }
    });
    reason.to_owned()
}

/// Pushes `datum` without raising a Lua error. Pushes nothing and returns false if memory is exhausted.
///
/// # Safety
///
/// `state` must be a running coroutine of `lua`, with room for two values.
unsafe fn push(state: *mut lua_State, lua: &WeakLua, datum: Datum) -> bool {
    // SAFETY: the caller upholds the contract, and everything that allocates runs in a protected call.
    unsafe {
        if matches!(datum, Datum::Nil | Datum::Bool(_) | Datum::Int(_)) {
            push_plain(state, &datum);
            return true;
        }

        if datum.is_plain() {
            ffi::lua_pushcfunction(state, return_plain);
            ffi::lua_pushlightuserdata(state, ptr::from_ref(&datum).cast_mut().cast());
            let is_pushed = ffi::lua_pcall(state, 1, 1, 0) == ffi::LUA_OK;
            if !is_pushed {
                ffi::lua_pop(state, 1);
            }
            return is_pushed;
        }

        let Some(lua) = lua.try_upgrade() else { return false };
        let Ok(value) = datum.into_lua(&lua) else { return false };
        // mlua works on the stack of another coroutine.
        lua.exec_raw_lua(|raw| {
            if ffi::lua_checkstack(raw.state(), TRANSFER_SLOTS) == 0 || raw.push_value(&value).is_err() {
                return false;
            }
            ffi::lua_xmove(raw.state(), state, 1);
            true
        })
    }
}

unsafe extern "C-unwind" fn return_plain(state: *mut lua_State) -> c_int {
    // SAFETY: `push` makes a protected call, whose argument points to a `Datum`.
    unsafe { push_plain(state, &*ffi::lua_touserdata(state, 1).cast::<Datum>()) };
    1
}

/// Where a function finds the arguments for its primitive.
#[derive(Clone, Copy)]
struct Layout {
    /// Number of leading arguments that are upvalues.
    bound: c_int,
    /// Number of values at the bottom of the stack that are not arguments.
    skipped: c_int,
}

/// The arguments of a running primitive, which stay on Lua's stack.
pub(crate) struct Stack {
    lua: Lua,
    state: *mut lua_State,
    layout: Layout,
    count: c_int,
}

// SAFETY: a `Stack` is only lent to a primitive for its call, and no primitive passes it to another thread. `Args` needs
// these traits for its other variant, which futures own.
unsafe impl Send for Stack {}
// SAFETY: as above.
unsafe impl Sync for Stack {}

impl Stack {
    pub(crate) fn count(&self) -> usize {
        usize::try_from(self.count).unwrap_or(0)
    }

    /// Returns Lua's index for an argument, or `None` if the argument is absent.
    fn slot(&self, index: usize) -> Option<c_int> {
        let index = c_int::try_from(index).ok().filter(|index| *index < self.count)?;
        let Layout { bound, skipped } = self.layout;
        if index < bound {
            return Some(ffi::lua_upvalueindex(BOUND_COUNT + 1 + index));
        }
        Some(index - bound + skipped + 1)
    }

    pub(crate) fn scalar(&self, index: usize) -> Scalar<'_> {
        let Some(slot) = self.slot(index) else { return Scalar::Nil };
        let state = self.state;
        // SAFETY: the slot is valid, and none of these functions allocates. Lua neither moves nor frees a string while
        // the stack or an upvalue refers to it.
        unsafe {
            match ffi::lua_type(state, slot) {
                ffi::LUA_TNIL => Scalar::Nil,
                ffi::LUA_TBOOLEAN => Scalar::Bool(ffi::lua_toboolean(state, slot) != 0),
                ffi::LUA_TNUMBER if ffi::lua_isinteger(state, slot) != 0 => {
                    Scalar::Int(ffi::lua_tointeger(state, slot))
                }
                ffi::LUA_TNUMBER => Scalar::Float(ffi::lua_tonumber(state, slot)),
                ffi::LUA_TSTRING => {
                    let mut length = 0;
                    let start = ffi::lua_tolstring(state, slot, &mut length);
                    Scalar::Text(Text::Borrowed(slice::from_raw_parts(start.cast::<u8>(), length)))
                }
                _ => Scalar::Other,
            }
        }
    }

    /// Returns a reference to an argument of any type, which may outlive the call.
    pub(crate) fn value(&self, index: usize) -> mlua::Result<Value> {
        let Some(slot) = self.slot(index) else { return Ok(Value::Nil) };
        self.lua.exec_raw_lua(|raw| {
            // SAFETY: both states belong to the locked interpreter and have room, and mlua's stack is restored.
            unsafe {
                let top = ffi::lua_gettop(raw.state());
                if ffi::lua_checkstack(raw.state(), TRANSFER_SLOTS) == 0 {
                    return Err(mlua::Error::StackError);
                }
                ffi::lua_xpush(self.state, raw.state(), slot);
                let value = raw.pop::<Value>();
                ffi::lua_settop(raw.state(), top);
                value
            }
        })
    }
}
