//! Filters of the kernel's traffic control, which see a frame before a bridge does and last as long as their interface.

use super::{ACK, Message, NESTED, Socket, attribute};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use std::io;

/// Handle and parent of the queueing discipline `clsact`, and the parent of its filters for arriving frames.
const CLSACT_HANDLE: u32 = 0xffff_0000;
const CLSACT_PARENT: u32 = 0xffff_fff1;
const INGRESS: u32 = 0xffff_fff2;
/// Handle and priority of the one filter.
const FIRST: u32 = 1;

const TCA_BPF_OPS_LEN: u16 = 4;
const TCA_BPF_OPS: u16 = 5;
const TCA_BPF_FLAGS: u16 = 8;
/// The program's result is the verdict.
const ACT_DIRECT: u32 = 1;

/// Returns a `struct tcmsg`, which begins with an unspecified family.
fn header(index: u32, handle: u32, parent: u32, info: u32) -> Vec<u8> {
    [0, index, handle, parent, info]
        .map(u32::to_ne_bytes)
        .concat()
}

impl Socket {
    /// Lets a [program](crate::kernel::bpf) decide about all frames that arrive at an interface. It replaces an
    /// earlier one without a gap.
    pub(crate) fn put_filter(&self, index: u32, program: &[libc::sock_filter]) -> io::Result<()> {
        let hook = header(index, CLSACT_HANDLE, CLSACT_PARENT, 0);
        let hook = Message::new(libc::RTM_NEWQDISC, ACK | NLM_F_CREATE | NLM_F_EXCL, &hook);
        match self.ask(hook.attribute(libc::TCA_KIND, b"clsact\0")) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            added => added?,
        }

        let count = u16::try_from(program.len()).map_err(io::Error::other)?;
        let mut steps = Vec::new();
        for step in program {
            steps.extend(step.code.to_ne_bytes());
            steps.extend([step.jt, step.jf]);
            steps.extend(step.k.to_ne_bytes());
        }
        let options = [
            attribute(TCA_BPF_OPS_LEN, &count.to_ne_bytes()),
            attribute(TCA_BPF_OPS, &steps),
            attribute(TCA_BPF_FLAGS, &ACT_DIRECT.to_ne_bytes()),
        ];

        let all_protocols = u32::from((libc::ETH_P_ALL as u16).to_be());
        let filter = header(index, FIRST, INGRESS, (FIRST << 16) | all_protocols);
        let flags = ACK | NLM_F_CREATE | NLM_F_REPLACE;
        self.ask(
            Message::new(libc::RTM_NEWTFILTER, flags, &filter)
                .attribute(libc::TCA_KIND, b"bpf\0")
                .attribute(libc::TCA_OPTIONS | NESTED, &options.concat()),
        )
    }
}
