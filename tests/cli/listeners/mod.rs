//! The listeners of a peer over real sockets, with a scripted cluster behind them: JSON shapes, status codes, the shell as `nc`
//! sees it, and the command line with its exit codes.

mod access;
mod check;
mod command_line;
mod grants;
mod http;
mod log;
mod plan;
mod scripted;
mod shell;
mod test_listeners;
