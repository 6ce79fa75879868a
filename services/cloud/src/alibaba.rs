//! The wire protocol of Alibaba Cloud's RPC-style APIs, ECS 2014-05-26 and VPC 2016-04-28. Only
//! `client` uses sockets or a clock, and the other modules do no I/O.
//!
//! A call passes through the modules in this order:
//! 1. `product` determines which API the action belongs to.
//! 2. `encode` turns the call into `parameters`, and `signature` signs them.
//! 3. `client` sends the request.
//! 4. `decode` parses the response with the types in `documents`, and `codes` classifies any error
//!    code.

pub mod parameters;
pub mod product;

pub mod encode;
pub use encode::{Request, encode};

pub mod signature;

mod documents;

pub mod decode;
pub use decode::{Answer, decode};

pub mod codes;

pub mod client;
