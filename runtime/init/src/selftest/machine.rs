//! Checks the kernel and its memory management.

use super::{Report, text};

/// The oldest kernel that Husk supports.
const OLDEST: (u32, u32) = (4, 4);
/// The oldest kernel with version 2 of the GPIO character device.
const OLDEST_FOR_GPIO: (u32, u32) = (5, 10);

pub(super) fn test(report: &mut Report) {
    let names = ["/proc/device-tree/model", "/sys/class/dmi/id/sys_vendor", "/sys/class/dmi/id/product_name"];
    let model = names.map(text).join(" ");
    let memory = text("/proc/meminfo").replace("  ", "");
    report.info("machine", format!("{model} {}; {memory}", std::env::consts::ARCH).trim_start());

    report.check("kernel", judge_kernel(&rustix::system::uname().release().to_string_lossy()));

    let page = rustix::param::page_size() >> 10;
    let address_space = husk_engine::address_space_size().div_ceil(1 << 30);
    report.info("memory", format_args!("pages of {page} KiB, and {address_space} GiB of address space"));
}

fn judge_kernel(release: &str) -> Result<String, String> {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit()).map(|number| number.parse().unwrap_or(0));
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));

    if version < OLDEST {
        Err(format!("Linux {release} is too old; install {}.{} or newer", OLDEST.0, OLDEST.1))
    } else if version < OLDEST_FOR_GPIO {
        Ok(format!("Linux {release}, but GPIO pins need {}.{}", OLDEST_FOR_GPIO.0, OLDEST_FOR_GPIO.1))
    } else {
        Ok(format!("Linux {release}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert_eq!(judge_kernel("6.1.0-61-arm64"), Ok("Linux 6.1.0-61-arm64".into()));
        assert_eq!(judge_kernel("5.10-rt"), Ok("Linux 5.10-rt".into()));
        assert_eq!(judge_kernel("4.19.94+"), Ok("Linux 4.19.94+, but GPIO pins need 5.10".into()));
        assert_eq!(judge_kernel("3.18.0"), Err("Linux 3.18.0 is too old; install 4.4 or newer".into()));
    }
}
