//! Derives the settings for recording and batching spans from the `OTEL_*` variables.

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::{BatchConfig, BatchConfigBuilder, Sampler, SpanLimits};

use crate::Options;
use crate::environment::{self, Environment};

/// The default number of spans that are queued while the collector is slow. A full queue takes
/// about 20 MB. Further spans are dropped, and the library counts them.
const QUEUE_SPANS: usize = 32_768;
/// The largest queue or batch that a variable may ask for. The library allocates the whole queue at
/// the start, so a much larger one would end the program.
const SPANS_MAX: usize = 1 << 20;
/// The default number of spans in one export request. A collector accepts requests of up to 4 MiB.
const BATCH_SPANS: usize = 2_048;
/// How often spans are exported, which is how long it takes for a new trace to become visible.
const SEND_EVERY: Duration = Duration::from_secs(1);
/// The shortest interval between exports. With zero, the library's thread would never sleep.
const SEND_EVERY_MIN: Duration = Duration::from_millis(1);
/// The specification's default for each limit on a span's attributes, events and links.
const COUNT_LIMIT: u32 = 128;

pub fn batches(environment: &mut Environment) -> BatchConfig {
    let queue = environment.number(&["OTEL_BSP_MAX_QUEUE_SIZE"], 1..=SPANS_MAX);
    let batch = environment.number(&["OTEL_BSP_MAX_EXPORT_BATCH_SIZE"], 1..=SPANS_MAX);
    let delay = environment.duration(&["OTEL_BSP_SCHEDULE_DELAY"]);
    BatchConfigBuilder::default()
        .with_max_queue_size(queue.unwrap_or(QUEUE_SPANS))
        .with_max_export_batch_size(batch.unwrap_or(BATCH_SPANS))
        .with_scheduled_delay(delay.unwrap_or(SEND_EVERY).max(SEND_EVERY_MIN))
        .build()
}

/// Returns the sampler. By default, a span is recorded unless its parent was not.
pub fn sampler(environment: &mut Environment) -> Sampler {
    let parent_based = |root| Sampler::ParentBased(Box::new(root));
    let name = environment::value("OTEL_TRACES_SAMPLER").unwrap_or_default();
    // Other samplers give the argument another meaning, so it is not invalid for them.
    let ratio = if name.to_ascii_lowercase().ends_with("traceidratio") {
        environment.number(&["OTEL_TRACES_SAMPLER_ARG"], 0.0..=1.0)
    } else {
        None
    };
    let by_ratio = Sampler::TraceIdRatioBased(ratio.unwrap_or(1.0));
    let choices = [
        ("always_on", Sampler::AlwaysOn),
        ("always_off", Sampler::AlwaysOff),
        ("traceidratio", by_ratio.clone()),
        ("parentbased_always_on", parent_based(Sampler::AlwaysOn)),
        ("parentbased_always_off", parent_based(Sampler::AlwaysOff)),
        ("parentbased_traceidratio", parent_based(by_ratio)),
    ];
    let chosen = environment.choice(&["OTEL_TRACES_SAMPLER"], &choices);
    chosen.unwrap_or_else(|| parent_based(Sampler::AlwaysOn))
}

pub fn limits(environment: &mut Environment) -> SpanLimits {
    let mut limit = |name, default| environment.number(&[name], 0..=u32::MAX).unwrap_or(default);
    let attributes = limit("OTEL_ATTRIBUTE_COUNT_LIMIT", COUNT_LIMIT);
    SpanLimits {
        max_events_per_span: limit("OTEL_SPAN_EVENT_COUNT_LIMIT", COUNT_LIMIT),
        max_links_per_span: limit("OTEL_SPAN_LINK_COUNT_LIMIT", COUNT_LIMIT),
        max_attributes_per_span: limit("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", attributes),
        max_attributes_per_event: limit("OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT", attributes),
        max_attributes_per_link: limit("OTEL_LINK_ATTRIBUTE_COUNT_LIMIT", attributes),
    }
}

/// Builds the description of this program. `OTEL_SERVICE_NAME` overrides
/// `OTEL_RESOURCE_ATTRIBUTES`, which overrides the service's name and instance in `options`.
pub fn resource(environment: &mut Environment, options: &Options) -> Resource {
    let instance = Some(options.instance.clone()).filter(|instance| !instance.is_empty());
    let attributes = environment.pairs(&["OTEL_RESOURCE_ATTRIBUTES"], |key, value| {
        Some(KeyValue::new(key, value))
    });
    let name = environment::value("OTEL_SERVICE_NAME");
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_service_name(options.service.clone())
        .with_attributes(instance.map(|instance| KeyValue::new("service.instance.id", instance)))
        .with_attributes(attributes)
        .with_attributes(name.map(|name| KeyValue::new("service.name", name)))
        .build()
}
