//! People and programs who act at random, whether or not it makes sense, and note what they are told.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::schedule;
use super::world::World;
use crate::proof::api::{Answer, text};
use crate::proof::history::{APART, Told};

const LISTS: [&str; 4] =
    ["", "status=Queued&status=Running&status=Delivering", "status=Failed", "status=OutcomeUnknown"];

pub async fn run(world: &World, host: usize, mut dice: StdRng) -> anyhow::Result<()> {
    while !world.is_over.get() {
        tokio::time::sleep(Duration::from_millis(dice.random_range(0..500))).await;
        let _acting = world.clients.read().await;
        if dice.random_ratio(1, 6) {
            world.burst(1).await?;
        }
        let (list, place, action) =
            (LISTS.choose(&mut dice).unwrap(), dice.random_range(0..60), dice.random_range(0..20));
        if let Some(page) = read(world, host, &format!("jobs?limit=6&{list}")).await
            && let Some(job) = page["items"].as_array().unwrap().iter().cycle().nth(place)
            && !APART.contains(&text(&job["destination_name"]))
        {
            act(world, host, job, action).await?;
        }
    }
    Ok(())
}

async fn act(world: &World, host: usize, job: &Value, action: u8) -> anyhow::Result<()> {
    let (id, key) = (text(&job["job"]), text(&job["delivery_key"]).to_owned());
    match action {
        0..4 => {
            world.cancellations.borrow_mut().push(key.clone());
            match world.api.once(host, &format!("POST jobs/{id}/cancellations"), &json!({}), None).await {
                Answer::Done(_) => world.notes.borrow_mut().canceled.push(id.to_owned()),
                Answer::Refused(why) if why["code"] == "TooLate" || why["code"] == "AlreadyEnded" => {}
                Answer::Refused(_) | Answer::Lost(_) => return Ok(()),
            }
            world.called_off(&key);
        }
        4..7 => drop(world.replace(host, job).await),
        // Whoever edits or misjudges a scheduled job changes which periods are owed.
        7..11 if !key.starts_with(schedule::DESTINATION) => {
            let Some(job) = read(world, host, &format!("jobs/{id}")).await else { return Ok(()) };
            // A false correction would itself break the delivery order, so ordered deliveries get none.
            if action == 7 && !key.starts_with("ordered") {
                world.decide(host, &job, job["status"] != "Completed", job["etag"].as_str()).await?;
            } else {
                let terms = json!({ "scope": { "tag": format!("{key}-{}", job["version"]) } });
                world.api.once(host, &format!("PATCH jobs/{id}/terms"), &terms, job["etag"].as_str()).await;
            }
        }
        _ => {
            let had_it_before = world.partner.has(&key)?;
            if let Some(story) = read(world, host, &format!("jobs/{id}/explanation")).await {
                let (words, had_it_after) = (text(&story["to_the_partner"]).to_owned(), world.partner.has(&key)?);
                if words.contains("no delivery is planned") {
                    world.called_off(&key);
                }
                world.notes.borrow_mut().told.push(Told { key, words, had_it_before, had_it_after });
            }
        }
    }
    Ok(())
}

async fn read(world: &World, host: usize, path: &str) -> Option<Value> {
    match world.api.once(host, &format!("GET {path}"), &Value::Null, None).await {
        Answer::Done(json) => Some(json),
        Answer::Refused(_) | Answer::Lost(_) => None,
    }
}
