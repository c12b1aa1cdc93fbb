//! x
/// x
pub static MODULE: lb_core::module::Module = lb_core::module::Module::EMPTY;
