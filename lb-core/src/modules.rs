//! Registers the feature modules that are built into lb. No other file lists them.

// lb-engine registers its own modules, but only if it is linked.
use lb_engine as _;

lb_proxy::register!(
    lb_acme::MODULE,
    lb_bandwidth::MODULE,
    lb_binary::MODULE,
    lb_cache::MODULE,
    lb_compression::MODULE,
    lb_diagnostics::MODULE,
    lb_discovery::MODULE,
    lb_fastcgi::MODULE,
    lb_forward_auth::MODULE,
    lb_geoip::MODULE,
    lb_jwt::MODULE,
    lb_lua::MODULE,
    lb_metrics::MODULE,
    lb_mirror::MODULE,
    lb_otel::MODULE,
    lb_outlier::MODULE,
    lb_pingora::ENGINE,
    lb_pingora::MODULE,
    lb_quic::MODULE,
    lb_spoe::MODULE,
    lb_udp::MODULE,
);

#[cfg(test)]
mod tests {
    use lb_proxy::compile::{Support, supports};

    /// Every unsupported keyword must have a specific explanation. This test cannot be in lb-proxy: the
    /// feature modules are not registered there, so their keywords would count as unsupported.
    #[test]
    fn every_rejection_has_a_reason() {
        for row in haproxy_cfg_parser::tables::rows() {
            if let Support::Refused(reason) = supports(row.class, row.section, row.name) {
                assert_ne!(reason, "lb has no equivalent", "{:?} {} {}", row.class, row.section, row.name);
            }
        }
    }
}
