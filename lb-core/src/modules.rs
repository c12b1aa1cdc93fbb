//! The modules that are built into lb. This is the only list of them.

lb_proxy::register!(
    lb_acme::MODULE,
    lb_bandwidth::MODULE,
    lb_cache::MODULE,
    lb_compression::MODULE,
    lb_discovery::MODULE,
    lb_otel::MODULE,
);

#[cfg(test)]
mod tests {
    use crate::compile::{Support, supports};

    /// This test is here because lb-proxy alone rejects the keywords of the modules.
    #[test]
    fn every_rejection_has_a_reason() {
        for row in haproxy_cfg_parser::tables::rows() {
            if let Support::Refused(reason) = supports(row.class, row.section, row.name) {
                assert_ne!(reason, "lb has no equivalent", "{:?} {} {}", row.class, row.section, row.name);
            }
        }
    }
}
