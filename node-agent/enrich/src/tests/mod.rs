//! Tests through the public interface: kernel events in, events and state out.

mod dns;
mod events;
mod origins;
mod privileges;
mod resync;
mod state;
mod test_host;
