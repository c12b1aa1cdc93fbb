//! Unsafe code: the pointer to the current frame, the instruction hook, and direct uses of Lua's C API.
//!
//! A `Frame` holds the request that the running script may access. The Rust functions of the Lua API, the *primitives*,
//! reach it through a thread-local pointer. mlua's `Thread` is a Lua coroutine.
#![allow(unsafe_code)]

mod primitive;

pub(crate) use primitive::{Stack, create_method_binder, create_primitive};

use crate::run::Frame;
use crate::stopwatch::Stopwatch;
use crate::value::Datum;
use mlua::ffi::{self, lua_Debug, lua_State};
use mlua::{Lua, Thread, Value};
use nix::sys::memfd::{MFdFlags, memfd_create};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int};
use std::fs::File;
use std::io::{Seek, Write};
use std::os::fd::{AsRawFd, IntoRawFd};
use std::ptr;
use std::time::Duration;

/// The chunk names of the prelude start with this, so that errors can name the script's line instead.
pub(crate) const PRELUDE_PREFIX: &str = "[lb ";

/// The limits on one resumption of a coroutine.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Number of instructions after which the coroutine is preempted.
    pub(crate) instructions: c_int,
    /// The run time after which a coroutine that cannot yield gets an error.
    pub(crate) deadline: Option<(Stopwatch, Duration)>,
}

/// The coroutine that the calling thread is running, and its limit.
#[derive(Clone, Copy)]
struct HookState {
    thread: *mut lua_State,
    deadline: Option<(Stopwatch, Duration)>,
    was_preempted: bool,
}

// Lua passes no context to a hook or a primitive, so they find the running call in thread-local variables.
thread_local! {
    static FRAME: Cell<*mut ()> = const { Cell::new(ptr::null_mut()) };
    static HOOK_STATE: Cell<HookState> = const { Cell::new(HookState { thread: ptr::null_mut(), deadline: None, was_preempted: false }) };
}

/// Restores the thread-local frame, also during a panic.
struct RestoreFrame(*mut ());

impl Drop for RestoreFrame {
    fn drop(&mut self) {
        FRAME.set(self.0);
    }
}

struct RestoreHookState(HookState);

impl Drop for RestoreHookState {
    fn drop(&mut self) {
        HOOK_STATE.set(self.0);
    }
}

unsafe extern "C" {
    /// The first character of a string that starts like `$LuaVersion: Lua 5.4.9  Copyright`.
    static lua_ident: c_char;
}

/// Returns the release of the bundled library, such as `Lua 5.4.9`. `lua_version` would omit the last number.
pub fn lua_release() -> String {
    // SAFETY: the library defines `lua_ident` as a constant, NUL-terminated string.
    let ident = unsafe { CStr::from_ptr(&raw const lua_ident) }.to_string_lossy();
    let words: Vec<&str> = ident.split_whitespace().skip(1).take(2).collect();
    words.join(" ")
}

/// Creates an interpreter that may load C modules.
pub(crate) fn new_interpreter() -> Lua {
    // SAFETY: C modules and the `debug` library can break memory safety. Scripts are as trusted as the configuration.
    unsafe { Lua::unsafe_new() }
}

/// Calls `resume`, which must resume `thread`, with `frame` as the current frame. Also returns whether the coroutine
/// was preempted.
pub(crate) fn enter<R>(
    lua: &Lua,
    thread: &Thread,
    frame: &mut Frame<'_>,
    Limits { instructions, deadline }: Limits,
    resume: impl FnOnce() -> R,
) -> (R, bool) {
    let _frame = RestoreFrame(FRAME.replace(ptr::from_mut(frame).cast()));
    let _hook_state = RestoreHookState(HOOK_STATE.replace(HookState {
        thread: thread.state(),
        deadline,
        was_preempted: false,
    }));
    lua.exec_raw_lua(|_| {
        // Setting the hook again restarts its count, so that a short script is never preempted.
        // SAFETY: `thread` keeps the state alive, and the interpreter is locked.
        unsafe { ffi::lua_sethook(thread.state(), Some(hook), ffi::LUA_MASKCOUNT, instructions) };
        let result = resume();
        (result, HOOK_STATE.get().was_preempted)
    })
}

/// Calls `act` with the current frame. Returns `None` outside a coroutine, and inside another such call.
pub(crate) fn with_frame<R>(act: impl FnOnce(&mut Frame<'_>) -> R) -> Option<R> {
    let frame = RestoreFrame(FRAME.replace(ptr::null_mut()));
    // SAFETY: a non-null pointer comes from the exclusive borrow in `enter`, which is still on this thread's stack.
    // It was taken out of `FRAME`, so this is the only reference. `act` is generic over the frame's lifetime.
    unsafe { frame.0.cast::<Frame<'_>>().as_mut() }.map(act)
}

/// Preempts the running coroutine, or raises an error if it cannot yield and has exceeded its time limit. Coroutines
/// that a script creates inherit the hook. They are never preempted, because the script would receive the yield.
unsafe extern "C-unwind" fn hook(state: *mut lua_State, _: *mut lua_Debug) {
    let running = HOOK_STATE.get();
    // SAFETY: Lua calls a count hook with a valid state, and allows it to yield or to raise an error. This frame
    // has no value with a destructor. `running.thread` belongs to a call of `enter` that has not returned.
    unsafe {
        if state == running.thread && ffi::lua_isyieldable(state) != 0 {
            HOOK_STATE.set(HookState { was_preempted: true, ..running });
            ffi::lua_yield(state, 0);
        } else if running.deadline.is_some_and(|(stopwatch, limit)| stopwatch.has_exceeded(limit)) {
            // `pcall` can catch the error, so raise it again at each instruction until the coroutine can yield.
            ffi::lua_sethook(running.thread, Some(hook), ffi::LUA_MASKCOUNT, 1);
            ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, 1);
            ffi::lua_pushstring(state, c"execution timeout".as_ptr());
            ffi::lua_error(state);
        }
    }
}

/// Returns `file:line` of the innermost script function of a suspended or failed coroutine.
pub(crate) fn location(lua: &Lua, thread: &Thread) -> Option<String> {
    lua.exec_raw_lua(|_| {
        // SAFETY: `thread` keeps the state alive, the interpreter is locked, and all zeros are a valid `lua_Debug`.
        // `lua_getinfo` terminates `short_src`.
        unsafe {
            let mut info: lua_Debug = std::mem::zeroed();
            let mut level: c_int = 0;
            while ffi::lua_getstack(thread.state(), level, &mut info) != 0
                && ffi::lua_getinfo(thread.state(), c"Sl".as_ptr(), &mut info) != 0
            {
                let source = CStr::from_ptr(info.short_src.as_ptr()).to_string_lossy();
                if info.currentline > 0 && !source.starts_with(PRELUDE_PREFIX) && !source.contains("__mlua") {
                    return Some(format!("{source}:{}", info.currentline));
                }
                level += 1;
            }
            None
        }
    })
}

/// Creates a table from `entries`, which must be [plain](Datum::is_plain). All its allocations share one protected call,
/// whereas mlua makes one for each string and each entry.
pub(crate) fn create_plain_table(lua: &Lua, entries: &[(Datum, Datum)]) -> mlua::Result<Value> {
    // SAFETY: `exec_raw` passes a valid state and catches Lua's errors. The closure has no value with a destructor.
    unsafe { lua.exec_raw((), |state| push_table(state, entries)) }
}

/// Pushes a new table with `entries` onto the stack.
///
/// # Safety
///
/// `state` must be valid and in a protected call. A Lua error skips the callers' frames, so they may have no destructors.
unsafe fn push_table(state: *mut lua_State, entries: &[(Datum, Datum)]) {
    // SAFETY: the stack has room for the table, a key and a value.
    unsafe {
        ffi::luaL_checkstack(state, 3, ptr::null());
        ffi::lua_createtable(state, 0, c_int::try_from(entries.len()).unwrap_or(0));
        for (key, value) in entries {
            push_plain(state, key);
            push_plain(state, value);
            ffi::lua_rawset(state, -3);
        }
    }
}

/// Pushes `datum` onto the stack, or `nil` if it is not plain.
///
/// # Safety
///
/// As for [`push_table`]. The stack must also have room for one value.
unsafe fn push_plain(state: *mut lua_State, datum: &Datum) {
    // SAFETY: the caller upholds the contract, and the pointer and the length come from one vector.
    unsafe {
        match datum {
            Datum::Bool(value) => ffi::lua_pushboolean(state, c_int::from(*value)),
            Datum::Int(value) => ffi::lua_pushinteger(state, *value),
            Datum::Bytes(bytes) => {
                ffi::lua_pushlstring(state, bytes.as_ptr().cast(), bytes.len());
            }
            Datum::Table(entries) => push_table(state, entries),
            Datum::Nil | Datum::Lua(_) | Datum::Object(_) => ffi::lua_pushnil(state),
        }
    }
}

/// Lua's `luaL_Stream`, the userdata of a file.
#[repr(C)]
struct Stream {
    file: *mut libc::FILE,
    close: Option<ffi::lua_CFunction>,
}

/// Returns a Lua file from which `content` can be read.
pub(crate) fn open_bytes(lua: &Lua, content: &[u8]) -> mlua::Result<Value> {
    let mut file = File::from(memfd_create(c"lb-lua", MFdFlags::MFD_CLOEXEC).map_err(mlua::Error::external)?);
    file.write_all(content)?;
    file.rewind()?;
    // SAFETY: the descriptor is open. On success the C stream owns it.
    let stream = unsafe { libc::fdopen(file.as_raw_fd(), c"r".as_ptr()) };
    if stream.is_null() {
        return Err(std::io::Error::last_os_error().into());
    }
    // The C stream now owns the descriptor, so `file` must not close it.
    let _ = file.into_raw_fd();

    // SAFETY: the userdata has the layout that the metatable `FILE*` expects, and is initialised before it gets one.
    unsafe {
        lua.exec_raw((), |state| {
            let data = ffi::lua_newuserdatauv(state, size_of::<Stream>(), 0).cast::<Stream>();
            data.write(Stream { file: stream, close: Some(close_stream) });
            ffi::luaL_setmetatable(state, c"FILE*".as_ptr());
        })
    }
}

unsafe extern "C-unwind" fn close_stream(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this once, with the userdata from `open_bytes` as its argument.
    unsafe {
        libc::fclose((*ffi::lua_touserdata(state, 1).cast::<Stream>()).file);
        ffi::lua_pushboolean(state, 1);
    }
    1
}
