//! Reads the CPU time and the memory of the process. Source: proc(5).

/// The CPU time and the memory of the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Processor time, in seconds.
    pub cpu_seconds: f64,
    /// Memory that is resident, in bytes.
    pub resident_bytes: i64,
}

impl Usage {
    /// Returns the current values; zeros if the kernel's files cannot be read.
    pub fn now() -> Self {
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        // After the name in parentheses: utime is field 14, stime 15.
        let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
        let ticks = fields.split_whitespace().skip(11).take(2);
        let ticks: i64 = ticks.filter_map(|t| t.parse::<i64>().ok()).sum();
        let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
        let pages = statm.split_whitespace().nth(1);
        let pages: i64 = pages.and_then(|p| p.parse().ok()).unwrap_or(0);
        #[expect(
            clippy::cast_precision_loss,
            reason = "years of processor time are exact"
        )]
        let cpu_seconds = ticks as f64 / sysconf(libc::_SC_CLK_TCK).max(1) as f64;
        Self {
            cpu_seconds,
            resident_bytes: pages * sysconf(libc::_SC_PAGESIZE),
        }
    }
}

/// Returns a constant of the system, or -1 if it has none of that name.
fn sysconf(name: libc::c_int) -> i64 {
    #[expect(unsafe_code, reason = "libc declares all of its functions so")]
    // SAFETY: sysconf(3) takes any number, and touches no memory of ours.
    unsafe {
        libc::sysconf(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_what_the_kernel_says_in_kilobytes() {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|l| l.strip_prefix("VmRSS:"));
        let kib: i64 = line
            .unwrap()
            .trim()
            .strip_suffix(" kB")
            .unwrap()
            .parse()
            .unwrap();
        let bytes = Usage::now().resident_bytes;
        // Other threads allocate meanwhile. A wrong page size would change the result at least fourfold.
        assert!((kib * 512..kib * 2_048).contains(&bytes), "{bytes} {kib}");
    }
}
